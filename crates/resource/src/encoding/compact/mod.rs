//! Postcard with limits.
//!
//! Postcard itself follows any depth until the stack overflows, and counts through any claimed number of
//! items without bytes. The writer and the reader here leave scalars to postcard, and handle all that nests.
//! The bytes are the same.

mod reader;
mod writer;

use atomix_protocol::limits;
use bytes::Bytes;
use postcard::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::reader::Reader;
use self::writer::Writer;
use super::error::{EncodingError, Result};
use super::stack;
use super::stack::{MAX_STACK_BYTES, StackBudget};

/// Limits of one value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// Maximum number of levels of options, lists, maps and variants with content.
    depth: usize,
    /// Maximum number of items of lists and maps that have no bytes, such as `()`.
    empty_items: u64,
    /// Maximum bytes of stack.
    stack: usize,
}

impl Bounds {
    /// For what a client sends, and a leader logs.
    pub(crate) const REQUEST: Bounds =
        Bounds { depth: limits::NESTING, empty_items: limits::EMPTY_ITEMS, stack: MAX_STACK_BYTES };

    /// For what a client reads. The program drops the value on the stack of its own thread. That takes a
    /// small part of the stack that decoding takes.
    pub(crate) const REPLY: Bounds = Bounds { stack: 8 << 20, ..Bounds::REQUEST };

    /// For what is in the log or in a snapshot. Earlier releases had no limits, and an entry keeps its
    /// result. So only a number of empty items is refused at which those servers stood still.
    pub(crate) const STORED: Bounds =
        Bounds { depth: usize::MAX, empty_items: 1 << 32, stack: MAX_STACK_BYTES };
}

/// What one attempt has left of its [`Bounds`].
struct Budget<'a> {
    left: Bounds,
    stack_budget: &'a StackBudget,
    /// The limit that was exceeded. Postcard's error type can't hold it.
    exceeded: Option<Limit>,
}

#[derive(Clone, Copy)]
enum Limit {
    Depth,
    EmptyItems,
    Stack,
}

impl<'a> Budget<'a> {
    fn new(left: Bounds, stack_budget: &'a StackBudget) -> Self {
        Budget { left, stack_budget, exceeded: None }
    }

    fn exceed(&mut self, limit: Limit) -> postcard::Result<()> {
        self.exceeded = Some(limit);
        Err(Error::WontImplement)
    }

    /// Begins a struct or tuple. It is no level, because the bytes don't decide how deep it goes.
    #[inline]
    fn check_stack(&mut self) -> postcard::Result<()> {
        if self.stack_budget.is_used_up() { self.exceed(Limit::Stack) } else { Ok(()) }
    }

    #[inline]
    fn enter(&mut self) -> postcard::Result<()> {
        let Some(left) = self.left.depth.checked_sub(1) else { return self.exceed(Limit::Depth) };
        self.left.depth = left;
        self.check_stack()
    }

    #[inline]
    fn leave(&mut self) {
        self.left.depth += 1;
    }

    /// Counts an item without bytes. `following` more are announced, and all of them must fit.
    fn count_empty(&mut self, following: usize) -> postcard::Result<()> {
        if following as u64 >= self.left.empty_items {
            return self.exceed(Limit::EmptyItems);
        }
        self.left.empty_items -= 1;
        Ok(())
    }

    fn failure(&self, bounds: Bounds) -> Option<EncodingError> {
        let Bounds { depth, empty_items, .. } = bounds;
        Some(match self.exceeded? {
            Limit::Depth => EncodingError::beyond_limit(format!("it is more than {depth} levels deep")),
            Limit::EmptyItems => {
                EncodingError::beyond_limit(format!("it has more than {empty_items} items without content"))
            }
            Limit::Stack => EncodingError::too_deep_for_stack(),
        })
    }
}

/// Appends a value to `head`. Stops as soon as both together exceed `max` bytes.
pub(crate) fn encode<T: Serialize + ?Sized>(
    head: &[u8],
    value: &T,
    max: usize,
    bounds: Bounds,
) -> Result<Bytes> {
    encode_with(head, max, bounds, &|writer| value.serialize(writer))
}

/// The body of [`encode`]. It has no type parameter, so that it is compiled once.
fn encode_with(
    head: &[u8],
    max: usize,
    bounds: Bounds,
    write: &dyn Fn(&mut Writer<'_>) -> postcard::Result<()>,
) -> Result<Bytes> {
    stack::with_budget(bounds.stack, |stack_budget| {
        let mut writer = Writer::new(head, max, Budget::new(bounds, stack_budget));
        let written = write(&mut writer);
        if let Some(failure) = writer.budget.failure(bounds) {
            return Err(failure);
        }
        let bytes = writer.finish()?;
        written.map(|()| bytes).map_err(|error| EncodingError::new(error.to_string()))
    })
}

/// Decodes a value from exactly these bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], bounds: Bounds) -> Result<T> {
    let mut decoded = None;
    decode_with(bytes, bounds, &mut |reader| {
        // A refused value can be as deep as the stack that built it. Only that stack can drop it.
        if let Ok(value) = T::deserialize(&mut *reader)
            && reader.is_complete()
        {
            decoded = Some(value);
        }
        decoded.is_some()
    })?;
    Ok(decoded.expect("the last attempt has kept its value"))
}

/// The body of [`decode`]. It has no type parameter, so that it is compiled once. `read` returns whether it
/// has kept a value.
fn decode_with(
    bytes: &[u8],
    bounds: Bounds,
    read: &mut dyn FnMut(&mut Reader<'_, '_>) -> bool,
) -> Result<()> {
    stack::with_budget(bounds.stack, |stack_budget| {
        let mut reader = Reader { rest: bytes, budget: Budget::new(bounds, stack_budget) };
        if read(&mut reader) {
            return Ok(());
        }
        Err(reader.budget.failure(bounds).unwrap_or_else(|| EncodingError::new("the input is malformed")))
    })
}

impl Reader<'_, '_> {
    /// Returns whether the reader has used all bytes, and has exceeded no limit.
    fn is_complete(&self) -> bool {
        self.rest.is_empty() && self.budget.exceeded.is_none()
    }
}
