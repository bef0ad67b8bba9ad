//! The commands that write a single key.
//!
//! To avoid copies, `apply_encoded` borrows the key and value directly from the log entry, and encodes the
//! previous value into the response directly from where it is stored in the table.

use std::time::Duration;

use atomix_resource::{Apply, CommandContext, Context, Index, Reply};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entries::BorrowedEntry;
use super::{Table, TableKind, check, publishing};
use crate::map::table::op::{Entry, MapRefusal, Set, Swap, When, Write, WriteKeeping, Written};

/// A borrowed form of [`Write`] or [`WriteKeeping`]. It must have the same encoding as those types.
#[derive(Clone, Copy, Deserialize)]
struct BorrowedWrite<'a> {
    key: &'a [u8],
    value: Option<&'a [u8]>,
    when: When,
    keep_ms: Option<u64>,
}

/// A borrowed form of [`Written`]. It must have the same encoding as that type.
#[derive(Serialize)]
struct BorrowedWritten<'a> {
    done: bool,
    before: Option<BorrowedEntry<'a>>,
}

type Outcome<'a> = Result<BorrowedWritten<'a>, MapRefusal>;

/// Decodes an operation that borrows from `body`. Returns `None` if `body` is malformed or has trailing
/// bytes.
pub(super) fn borrowed<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Option<T> {
    let (operation, rest) = postcard::take_from_bytes(body).ok()?;
    rest.is_empty().then_some(operation)
}

fn owned(outcome: Outcome<'_>) -> Result<Written, MapRefusal> {
    outcome.map(|BorrowedWritten { done, before }| Written { done, before: before.map(Entry::from) })
}

impl When {
    /// Returns whether the condition is met. `held` is the version of the key's current entry, if it has one.
    pub(super) fn holds(self, held: Option<Index>) -> bool {
        match self {
            When::Always => true,
            When::Absent => held.is_none(),
            When::Present => held.is_some(),
            When::Version(version) => held == Some(version),
        }
    }
}

impl<K: TableKind> Table<K> {
    /// Writes or removes a key, and returns the result of calling `reply` with the outcome. If `is_keeping`
    /// is set, overwriting an entry preserves its deadline.
    fn write<T>(
        &mut self,
        cx: &mut Context<'_>,
        BorrowedWrite { key, value, when, keep_ms }: BorrowedWrite<'_>,
        is_keeping: bool,
        reply: impl Fn(Outcome<'_>) -> T,
    ) -> T {
        if let Err(refusal) = check(key) {
            return reply(Err(refusal));
        }
        // Most writes are unconditional. Skip this lookup for them, so that they search the tree only once.
        if when != When::Always {
            let held = self.entries.borrow(key);
            if !when.holds(held.map(|held| held.version)) {
                return reply(Ok(BorrowedWritten { done: false, before: held }));
            }
        }
        let now = value.map(|value| BorrowedEntry::new(value, cx.index()));
        match keep_ms.filter(|_| now.is_some()) {
            _ if is_keeping && now.is_some() && self.entries.contains_key(key) => {}
            Some(keep) => self.expiry.set(cx, Bytes::copy_from_slice(key), Duration::from_millis(keep)),
            None if self.expiry.is_empty() => {}
            None => _ = self.expiry.clear(cx, &Bytes::copy_from_slice(key)),
        }
        let is_watched = !self.watchers.is_empty();
        let read = |before: Option<BorrowedEntry<'_>>| {
            (
                reply(Ok(BorrowedWritten { done: true, before })),
                before.filter(|_| is_watched).map(Entry::from),
            )
        };
        let (reply, before) = match now {
            Some(entry) => self.entries.insert(key, entry, read),
            None => read(self.entries.remove(key).as_ref().map(BorrowedEntry::from)),
        };
        if is_watched {
            let key = Bytes::copy_from_slice(key);
            publishing::changed(&mut self.watchers, cx, key, before.as_ref(), now.map(Entry::from));
        }
        reply
    }

    /// Returns a condition that holds only if `key` now has `value`.
    pub(super) fn when_equal(&self, key: &[u8], value: &[u8]) -> When {
        match self.entries.borrow(key) {
            Some(held) if held.value() == value => When::Always,
            Some(_) => When::Absent,
            None => When::Present,
        }
    }

    fn set(
        &mut self,
        cx: &mut Context<'_>,
        key: &[u8],
        value: &[u8],
        keep_ms: Option<u64>,
    ) -> Result<(), MapRefusal> {
        let write = BorrowedWrite { key, value: Some(value), when: When::Always, keep_ms };
        self.write(cx, write, false, |outcome| outcome.map(drop))
    }
}

impl<K: TableKind> Apply<Write> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, write: Write) -> Result<Written, MapRefusal> {
        let Write { ref key, ref value, when, keep_ms } = write;
        self.write(cx, BorrowedWrite { key, value: value.as_deref(), when, keep_ms }, false, owned)
    }

    fn apply_encoded(&mut self, cx: &mut CommandContext<'_>, write: &[u8]) -> Option<Reply> {
        Some(self.write(cx, borrowed(write)?, false, |outcome| Reply::ok(&outcome)))
    }
}

impl<K: TableKind> Apply<WriteKeeping> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, write: WriteKeeping) -> Result<Written, MapRefusal> {
        let WriteKeeping { ref key, ref value, when, keep_ms } = write;
        self.write(cx, BorrowedWrite { key, value: value.as_deref(), when, keep_ms }, true, owned)
    }

    fn apply_encoded(&mut self, cx: &mut CommandContext<'_>, write: &[u8]) -> Option<Reply> {
        Some(self.write(cx, borrowed(write)?, true, |outcome| Reply::ok(&outcome)))
    }
}

impl<K: TableKind> Apply<Swap> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, swap: Swap) -> bool {
        let Swap { ref key, ref previous, ref value, keep_ms, keeps_deadline } = swap;
        let write =
            BorrowedWrite { key, value: value.as_deref(), when: self.when_equal(key, previous), keep_ms };
        self.write(cx, write, keeps_deadline, |outcome| outcome.is_ok_and(|written| written.done))
    }
}

impl<K: TableKind> Apply<Set> for Table<K> {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Set { key, value, keep_ms }: Set,
    ) -> Result<(), MapRefusal> {
        self.set(cx, &key, &value, keep_ms)
    }

    fn apply_encoded(&mut self, cx: &mut CommandContext<'_>, set: &[u8]) -> Option<Reply> {
        let (key, value, keep_ms) = borrowed(set)?;
        Some(Reply::ok(&self.set(cx, key, value, keep_ms)))
    }
}
