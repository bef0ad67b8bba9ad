//! The store's entries and transactions. These types are serialized, so their format must not change.
//!
//! A transaction consists of *blocks*. Each block has a list of conditions and two *branches*, one of which
//! runs depending on whether all conditions hold. A branch is a list of *steps*, each of which is a read, a
//! put, a deletion or a nested block.

use std::ops::{Bound, Deref};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The lease ID of a key that has no lease.
pub(crate) const NO_LEASE: i64 = 0;

/// Returns the cost of an operation on one key, for use in limits and budgets. `bytes` is the amount of key
/// and value data involved. The cost starts at 1 and grows with `bytes`, because more data takes longer to
/// compare.
pub(super) fn weight(bytes: usize) -> usize {
    1 + bytes / 1_024
}

/// One version of a key. A record that represents a deletion has only `key` and `modified` set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// The revision at which the key was created.
    pub(crate) created: i64,
    /// The revision at which this version was written.
    pub(crate) modified: i64,
    /// The number of puts since the key was created, including the first. Zero for a deletion.
    pub(crate) version: i64,
    pub(crate) lease: i64,
}

/// A reference-counted record, which the current keys, the history and readers can share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry(Arc<Record>);

impl Record {
    pub(crate) fn is_deletion(&self) -> bool {
        self.version == 0
    }

    /// Returns the combined size of the key and the value.
    pub(crate) fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

impl From<Record> for Entry {
    fn from(record: Record) -> Self {
        Entry(Arc::new(record))
    }
}

impl Deref for Entry {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0
    }
}

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Record::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Record::deserialize(deserializer).map(Entry::from)
    }
}

/// A range of keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Span {
    Key(Bytes),
    /// The range from the first key (inclusive) to the second key (exclusive).
    Between(Bytes, Bytes),
    From(Bytes),
}

impl Span {
    /// Returns the span of all keys that start with `prefix`.
    pub(crate) fn prefix(prefix: Bytes) -> Span {
        let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else { return Span::From(prefix) };
        let mut end = prefix[..=last].to_vec();
        end[last] += 1;
        Span::Between(prefix, end.into())
    }

    pub(crate) fn start(&self) -> &Bytes {
        let (Span::Key(start) | Span::Between(start, _) | Span::From(start)) = self;
        start
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Span::Between(start, end) if start >= end)
    }

    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        match self {
            Span::Key(only) => only == key,
            Span::Between(start, end) => start <= key && key < end,
            Span::From(start) => start <= key,
        }
    }

    /// Returns the span's bounds for a range query. An inverted span yields an empty range, so the end is
    /// never before the start.
    pub(crate) fn bounds(&self) -> (Bound<&Bytes>, Bound<&Bytes>) {
        let end = match self {
            Span::Key(only) => Bound::Included(only),
            Span::Between(start, end) => Bound::Excluded(end.max(start)),
            Span::From(_) => Bound::Unbounded,
        };
        (Bound::Included(self.start()), end)
    }
}

/// The field by which a read sorts its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Field {
    Key,
    Version,
    Created,
    Modified,
    Value,
}

/// What a read returns in addition to the number of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Detail {
    Count,
    Keys,
    Values,
}

/// A read of a span of keys. The entries are filtered first, then sorted, and then truncated to the limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Read {
    pub(crate) span: Span,
    /// The revision to read at. `None` reads the current state, including the changes made by earlier steps
    /// of the same transaction.
    pub(crate) revision: Option<i64>,
    pub(crate) limit: Option<u64>,
    pub(crate) sort_by: Field,
    pub(crate) is_descending: bool,
    pub(crate) detail: Detail,
    /// The minimum and maximum revision at which a returned key was created, inclusive.
    pub(crate) created: (i64, i64),
    /// The minimum and maximum revision at which a returned key was last modified, inclusive.
    pub(crate) modified: (i64, i64),
}

impl Read {
    /// Returns a read of all current keys in `span`.
    pub(crate) fn of(span: Span, detail: Detail) -> Read {
        let all = (i64::MIN, i64::MAX);
        Read {
            span,
            revision: None,
            limit: None,
            sort_by: Field::Key,
            is_descending: false,
            detail,
            created: all,
            modified: all,
        }
    }
}

/// The result of a read. For a put or deletion with `returns_previous`, it contains the entries that were
/// replaced or deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) entries: Vec<Entry>,
    /// The number of keys in the span, ignoring the filters and the limit.
    pub(crate) count: u64,
    /// Whether entries were omitted because of the limit.
    pub(crate) has_more: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Put {
    pub(crate) key: Bytes,
    /// The new value, or `None` to keep the current one.
    pub(crate) value: Option<Bytes>,
    /// The new lease, or `None` to keep the current one.
    pub(crate) lease: Option<i64>,
    pub(crate) returns_previous: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delete {
    pub(crate) span: Span,
    pub(crate) returns_previous: bool,
}

/// The field that a condition tests, and the value to compare it with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operand {
    Version(i64),
    Created(i64),
    Modified(i64),
    Value(Bytes),
    Lease(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Relation {
    Equal,
    Greater,
    Less,
    NotEqual,
}

/// A comparison that must hold for every key in a span.
///
/// If the span contains no keys, numeric fields are treated as zero, and a comparison of values always fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Condition {
    pub(crate) span: Span,
    pub(crate) relation: Relation,
    pub(crate) operand: Operand,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    Read(Read),
    Put(Put),
    Delete(Delete),
    /// Runs the nested block at this index in `Txn::blocks`.
    Nested(u32),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) success: Vec<Step>,
    pub(crate) failure: Vec<Step>,
}

/// A transaction.
///
/// The blocks are stored in a flat list, so that a deeply nested command can't overflow the decoder's stack.
/// The outermost block comes first, and the others follow in depth-first order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Txn {
    pub(crate) blocks: Vec<Block>,
}

impl Txn {
    /// Returns a transaction that consists of a single unconditional step.
    pub(crate) fn of(step: Step) -> Txn {
        Txn { blocks: vec![Block { success: vec![step], ..Block::default() }] }
    }

    /// Returns the steps of both branches of every block.
    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.blocks.iter().flat_map(|block| block.success.iter().chain(&block.failure))
    }

    pub(crate) fn has_puts(&self) -> bool {
        self.steps().any(|step| matches!(step, Step::Put(_)))
    }

    pub(crate) fn only_reads(&self) -> bool {
        self.steps().all(|step| matches!(step, Step::Read(_) | Step::Nested(_)))
    }
}
