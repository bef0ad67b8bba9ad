//! Entries, and the parts of a transaction. All of these are a wire format.

use std::ops::{Bound, Deref};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The id that stands for no lease.
pub(crate) const NO_LEASE: i64 = 0;

/// Returns how many keys the work on so many bytes counts for. Comparing long keys takes long too.
pub(super) fn weight(bytes: usize) -> usize {
    1 + bytes / 1_024
}

/// One version of a key. A deletion has only `key` and `modified`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// Revision that created the key.
    pub(crate) created: i64,
    /// Revision of this version.
    pub(crate) modified: i64,
    /// Number of puts since the key was created.
    pub(crate) version: i64,
    pub(crate) lease: i64,
}

/// A record that the current keys, the history and readers share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry(Arc<Record>);

impl Record {
    pub(crate) fn is_deletion(&self) -> bool {
        self.version == 0
    }

    /// Returns the bytes of key and value.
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
    /// From the first key to just before the second.
    Between(Bytes, Bytes),
    From(Bytes),
}

impl Span {
    /// Returns all keys that begin with `prefix`.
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

    /// Returns the bounds. The end never lies before the start.
    pub(crate) fn bounds(&self) -> (Bound<&Bytes>, Bound<&Bytes>) {
        let end = match self {
            Span::Key(only) => Bound::Included(only),
            Span::Between(start, end) => Bound::Excluded(end.max(start)),
            Span::From(_) => Bound::Unbounded,
        };
        (Bound::Included(self.start()), end)
    }
}

/// A field by which a read sorts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Field {
    Key,
    Version,
    Created,
    Modified,
    Value,
}

/// How much a read returns beside its count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Detail {
    Count,
    Keys,
    Values,
}

/// A read of a range. It filters, then sorts, then cuts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Read {
    pub(crate) span: Span,
    /// `None` is the present, with the earlier changes of the transaction.
    pub(crate) revision: Option<i64>,
    pub(crate) limit: Option<u64>,
    pub(crate) sort_by: Field,
    pub(crate) is_descending: bool,
    pub(crate) detail: Detail,
    /// Least and greatest revision of creation.
    pub(crate) created: (i64, i64),
    /// Least and greatest revision of the last change.
    pub(crate) modified: (i64, i64),
}

impl Read {
    /// Returns a read of all present keys in `span`.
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

/// The result of a read. For a put or a deletion, it has what was there before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) entries: Vec<Entry>,
    /// Number of keys in the span, regardless of filters and limit.
    pub(crate) count: u64,
    /// Whether the limit has left entries out.
    pub(crate) has_more: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Put {
    pub(crate) key: Bytes,
    /// `None` keeps the value.
    pub(crate) value: Option<Bytes>,
    /// `None` keeps the lease.
    pub(crate) lease: Option<i64>,
    pub(crate) returns_previous: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delete {
    pub(crate) span: Span,
    pub(crate) returns_previous: bool,
}

/// The field that a condition compares, with the value to compare it with.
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

/// A comparison that must hold for all keys of a span. An empty span compares as zeros, and has no value.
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
    /// The block with this number.
    Nested(u32),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) success: Vec<Step>,
    pub(crate) failure: Vec<Step>,
}

/// A transaction. Its blocks are a flat list, so that no command can exhaust the stack of a decoder.
///
/// The outermost block is the first. The others follow in the order in which a walk in depth meets them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Txn {
    pub(crate) blocks: Vec<Block>,
}

impl Txn {
    /// Returns a transaction with one step, and without conditions.
    pub(crate) fn of(step: Step) -> Txn {
        Txn { blocks: vec![Block { success: vec![step], ..Block::default() }] }
    }

    /// Returns the steps of all branches.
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
