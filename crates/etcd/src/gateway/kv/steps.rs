//! Converts etcd's request messages into the store's transactions and steps.

use bytes::Bytes;
use tonic::Code;

use crate::gateway::{Result, refusals};
use crate::store::op::Refusal;
use crate::store::txn::{
    Block, Condition, Delete, Detail, Field, NO_LEASE, Operand, Put, Read, Relation, Span, Step, Txn,
};
use crate::wire::messages::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

/// Converts etcd's `key` and `range_end` fields into a span. An empty end means a single key, and a zero byte
/// means every key from `key` onward.
pub(in crate::gateway) fn span(key: Bytes, end: Bytes) -> Span {
    match &end[..] {
        [] => Span::Key(key),
        [0] => Span::From(key),
        _ => Span::Between(key, end),
    }
}

fn given(key: Bytes) -> Result<Bytes> {
    if key.is_empty() { Err(Refusal::NoKey.into()) } else { Ok(key) }
}

/// Maps a protobuf enum number to the corresponding element of `values`.
fn pick<T: Copy>(values: &[T], number: i32) -> Option<T> {
    values.get(usize::try_from(number).ok()?).copied()
}

pub(super) fn read(request: RangeRequest) -> Result<Read> {
    let span = span(given(request.key)?, request.range_end);
    let fields = [Field::Key, Field::Version, Field::Created, Field::Modified, Field::Value];
    let sort = pick(&fields, request.sort_target).zip(pick(&[false, false, true], request.sort_order));
    let (sort_by, is_descending) =
        sort.ok_or_else(|| refusals::known(Code::InvalidArgument, "invalid sort option"))?;
    let between = |least, greatest| (least, if greatest == 0 { i64::MAX } else { greatest });
    let detail = match (request.count_only, request.keys_only) {
        (true, _) => Detail::Count,
        (false, true) => Detail::Keys,
        (false, false) => Detail::Values,
    };
    Ok(Read {
        span,
        revision: Some(request.revision).filter(|revision| *revision > 0),
        limit: u64::try_from(request.limit).ok().filter(|limit| *limit > 0),
        sort_by,
        is_descending,
        detail,
        created: between(request.min_create_revision, request.max_create_revision),
        modified: between(request.min_mod_revision, request.max_mod_revision),
    })
}

pub(super) fn put(request: PutRequest) -> Result<Put> {
    let PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    let key = given(key)?;
    if ignore_value && !value.is_empty() {
        return Err(refusals::known(Code::InvalidArgument, "value is provided"));
    }
    if ignore_lease && lease != NO_LEASE {
        return Err(refusals::known(Code::InvalidArgument, "lease is provided"));
    }
    let value = (!ignore_value).then_some(value);
    Ok(Put { key, value, lease: (!ignore_lease).then_some(lease), returns_previous: prev_kv })
}

pub(super) fn delete(request: DeleteRangeRequest) -> Result<Delete> {
    Ok(Delete { span: span(given(request.key)?, request.range_end), returns_previous: request.prev_kv })
}

fn condition(compare: Compare) -> Result<Condition> {
    let span = span(given(compare.key)?, compare.range_end);
    let invalid = || refusals::own(Code::InvalidArgument, "a comparison has an unknown target or result");
    let operand = match compare.target {
        0 => Operand::Version(compare.version),
        1 => Operand::Created(compare.create_revision),
        2 => Operand::Modified(compare.mod_revision),
        3 => Operand::Value(compare.value),
        4 => Operand::Lease(compare.lease),
        _ => return Err(invalid()),
    };
    let relations = [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual];
    Ok(Condition { span, relation: pick(&relations, compare.result).ok_or_else(invalid)?, operand })
}

/// Converts a transaction request. Also returns `true` if it contains at least one read and all of its reads
/// are serializable. The flag matters only if the transaction has no writes.
pub(super) fn txn(request: TxnRequest) -> Result<(Txn, bool)> {
    let mut flat = Flattening::default();
    flat.add(request)?;
    Ok((Txn { blocks: flat.blocks }, flat.is_serializable.unwrap_or(false)))
}

#[derive(Default)]
struct Flattening {
    blocks: Vec<Block>,
    /// Whether all reads so far are serializable, or `None` if there haven't been any.
    is_serializable: Option<bool>,
}

impl Flattening {
    /// Adds a block and its nested blocks, and returns the block's index. The recursion is bounded because
    /// the decoders limit the nesting depth.
    fn add(&mut self, request: TxnRequest) -> Result<u32> {
        let number = self.blocks.len();
        self.blocks.push(Block::default());
        self.blocks[number] = Block {
            conditions: request.compare.into_iter().map(condition).collect::<Result<_>>()?,
            success: request.success.into_iter().map(|op| self.step(op)).collect::<Result<_>>()?,
            failure: request.failure.into_iter().map(|op| self.step(op)).collect::<Result<_>>()?,
        };
        Ok(number as u32)
    }

    fn step(&mut self, op: RequestOp) -> Result<Step> {
        match op {
            RequestOp { request_range: Some(request), .. } => {
                *self.is_serializable.get_or_insert(true) &= request.serializable;
                read(*request).map(Step::Read)
            }
            RequestOp { request_put: Some(request), .. } => put(*request).map(Step::Put),
            RequestOp { request_delete_range: Some(request), .. } => delete(*request).map(Step::Delete),
            RequestOp { request_txn: Some(request), .. } => self.add(*request).map(Step::Nested),
            _ => Err(Refusal::KeyNotFound.into()),
        }
    }
}
