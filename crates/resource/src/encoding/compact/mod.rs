//! Postcard encoding and decoding with limits on nesting depth and on empty items.
//!
//! Postcard on its own recurses until the stack overflows. It also iterates over as many zero-byte items,
//! such as `()`, as the input claims to contain. This module's reader and writer handle all nested types
//! themselves in order to enforce limits, and leave scalars to postcard. The encoded bytes are the same as
//! postcard's.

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

/// The limits for encoding or decoding one value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The maximum nesting depth of options, lists, maps and enum variants that have data.
    depth: usize,
    /// The maximum total number of list and map items that encode to zero bytes, such as `()`.
    empty_items: u64,
    /// The maximum stack usage, in bytes.
    stack: usize,
}

impl Bounds {
    /// The limits for data that a client sends, and for what the leader accepts into the log.
    pub(crate) const REQUEST: Bounds =
        Bounds { depth: limits::NESTING, empty_items: limits::EMPTY_ITEMS, stack: MAX_STACK_BYTES };

    /// The limits for data that a client reads.
    ///
    /// The stack limit is lower than for requests, because the application will later drop the value on its
    /// own thread's stack. Dropping a value takes only a fraction of the stack space that decoding it does.
    pub(crate) const REPLY: Bounds = Bounds { stack: 8 << 20, ..Bounds::REQUEST };

    /// The limits for data that is already in the log or a snapshot.
    ///
    /// Older releases had no limits, and the result of a log entry must never change. These bounds therefore
    /// allow any depth, and reject empty items only in numbers that would have stalled those releases.
    pub(crate) const STORED: Bounds =
        Bounds { depth: usize::MAX, empty_items: 1 << 32, stack: MAX_STACK_BYTES };
}

/// Tracks how much of its [`Bounds`] one encoding or decoding attempt has left.
struct Budget<'a> {
    left: Bounds,
    stack_budget: &'a StackBudget,
    /// The limit that was exceeded, if any. It is stored here because postcard's error type can't carry it.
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

    /// Checks the stack without counting a nesting level. Structs and tuples call only this method, because
    /// their depth is fixed by the type and not by the input.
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

    /// Counts an item that encodes to zero bytes. `following` is the number of items left in the same
    /// collection, which lets this fail early if they would exceed the limit.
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

/// Encodes a value and prefixes it with `head`. Fails as soon as the two together exceed `max` bytes.
pub(crate) fn encode<T: Serialize + ?Sized>(
    head: &[u8],
    value: &T,
    max: usize,
    bounds: Bounds,
) -> Result<Bytes> {
    encode_with(head, max, bounds, &|writer| value.serialize(writer))
}

/// The body of [`encode`]. It isn't generic, so that it is compiled only once.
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

/// Decodes a value that takes up all of `bytes`.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], bounds: Bounds) -> Result<T> {
    let mut decoded = None;
    decode_with(bytes, bounds, &mut |reader| {
        // If the value is rejected, drop it here, on the stack that it was decoded on. It may be nested too
        // deeply to be dropped on a smaller stack.
        if let Ok(value) = T::deserialize(&mut *reader)
            && reader.is_complete()
        {
            decoded = Some(value);
        }
        decoded.is_some()
    })?;
    Ok(decoded.expect("the last attempt has kept its value"))
}

/// The body of [`decode`]. It isn't generic, so that it is compiled only once. `read` returns whether it
/// decoded a value successfully.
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
    /// Returns whether the reader consumed all of its input without exceeding a limit.
    fn is_complete(&self) -> bool {
        self.rest.is_empty() && self.budget.exceeded.is_none()
    }
}
