//! Converts the results of a transaction into etcd's response messages.

use std::vec::IntoIter;

use bytes::Bytes;

use crate::store::Finished;
use crate::store::txn::{Detail, Page, Record, Step, Txn};
use crate::wire::messages::{
    DeleteRangeResponse, Header, KeyValue, PutResponse, RangeResponse, ResponseOp, TxnResponse,
};

pub(in crate::gateway) fn key_value(record: &Record) -> KeyValue {
    KeyValue {
        key: record.key.clone(),
        create_revision: record.created,
        mod_revision: record.modified,
        version: record.version,
        value: record.value.clone(),
        lease: record.lease,
    }
}

pub(super) fn range(header: Option<Header>, page: Page, detail: Detail) -> RangeResponse {
    let kvs = page.entries.iter().map(|entry| match detail {
        Detail::Values => key_value(entry),
        Detail::Keys | Detail::Count => KeyValue { value: Bytes::new(), ..key_value(entry) },
    });
    RangeResponse { header, kvs: kvs.collect(), more: page.has_more, count: page.count.cast_signed() }
}

pub(super) fn put(header: Option<Header>, previous: Page) -> PutResponse {
    PutResponse { header, prev_kv: previous.entries.first().map(|entry| key_value(entry)) }
}

pub(super) fn delete(header: Option<Header>, previous: Page) -> DeleteRangeResponse {
    let prev_kvs = previous.entries.iter().map(|entry| key_value(entry)).collect();
    DeleteRangeResponse { header, deleted: previous.count.cast_signed(), prev_kvs }
}

pub(super) fn txn(header: Option<Header>, txn: &Txn, finished: Finished) -> TxnResponse {
    let mut results =
        Results { txn, decisions: finished.decisions.into_iter(), pages: finished.pages.into_iter() };
    TxnResponse { header, ..results.block(0) }
}

/// The results that haven't been converted yet, in the order in which the store ran the steps.
struct Results<'a> {
    txn: &'a Txn,
    decisions: IntoIter<bool>,
    pages: IntoIter<(i64, Page)>,
}

impl Results<'_> {
    fn block(&mut self, number: u32) -> TxnResponse {
        let block = &self.txn.blocks[number as usize];
        let succeeded = self.decisions.next().unwrap_or_default();
        let branch = if succeeded { &block.success } else { &block.failure };
        let responses = branch.iter().map(|step| self.step(step)).collect();
        TxnResponse { header: Some(Header::default()), succeeded, responses }
    }

    fn step(&mut self, step: &Step) -> ResponseOp {
        let mut op = ResponseOp::default();
        let mut next = || {
            let (revision, page) = self.pages.next().unwrap_or_default();
            (Some(Header { revision, ..Header::default() }), page)
        };
        match step {
            Step::Read(read) => {
                let (header, page) = next();
                op.response_range = Some(range(header, page, read.detail));
            }
            Step::Put(_) => {
                let (header, page) = next();
                op.response_put = Some(put(header, page));
            }
            Step::Delete(_) => {
                let (header, page) = next();
                op.response_delete_range = Some(delete(header, page));
            }
            Step::Nested(number) => op.response_txn = Some(self.block(*number)),
        }
        op
    }
}
