//! Handles etcd's key-value requests. Every request except a compaction runs as a transaction on the store.

mod replies;
mod steps;

use std::sync::Arc;

use tonic::Code;

pub(super) use self::replies::key_value;
pub(super) use self::steps::span;
use super::call::{CallContext, in_background};
use super::local::View;
use super::{Result, refusals, reply_budget, upkeep};
use crate::store::op::{Compact, Done, Output, Refusal, RemoveMany, WriteMany};
use crate::store::txn::{Detail, Step, Txn};
use crate::store::{Budget, Finished};
use crate::wire::messages::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, HeaderOnly, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};

/// The maximum number of keys that a read or a response can process on the runtime's thread. Larger ones move
/// to a blocking thread.
const MAX_INLINE_KEYS: usize = 2_000;
/// The maximum number of keys that all reads in one request can visit.
const MAX_SCANNED_KEYS: usize = 32_000_000;

pub(super) async fn range(call: CallContext, request: RangeRequest) -> Result<RangeResponse> {
    let is_serializable = request.serializable;
    let read = steps::read(request)?;
    let detail = read.detail;
    let (revision, page) = only(run(&call, &Txn::of(Step::Read(read)), is_serializable).await?);
    let header = call.header(revision);
    build(page.entries.len(), move || replies::range(header, page, detail)).await
}

pub(super) async fn put(call: CallContext, request: PutRequest) -> Result<PutResponse> {
    let (revision, page) = only(run(&call, &Txn::of(Step::Put(steps::put(request)?)), false).await?);
    Ok(replies::put(call.header(revision), page))
}

pub(super) async fn delete(call: CallContext, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
    let (revision, page) = only(run(&call, &Txn::of(Step::Delete(steps::delete(request)?)), false).await?);
    let header = call.header(revision);
    build(page.entries.len(), move || replies::delete(header, page)).await
}

pub(super) async fn txn(call: CallContext, request: TxnRequest) -> Result<TxnResponse> {
    let (txn, is_serializable) = steps::txn(request)?;
    let finished = run(&call, &txn, is_serializable).await?;
    let header = call.header(finished.revision);
    let keys = finished.pages.iter().map(|(_, page)| page.entries.len()).sum();
    build(keys, move || replies::txn(header, &txn, finished)).await
}

pub(super) async fn compact(call: CallContext, request: CompactionRequest) -> Result<HeaderOnly> {
    let (_, revision) =
        call.caller.command(&Compact { revision: request.revision, quota: call.shared.quota() }).await?;
    call.shared.written.notify_one();
    // Finish freeing the memory before responding, because the client's next request is often a put.
    if let Ok(view) = call.shared.local.current_view().await {
        upkeep::reclaim_if_full(&call.shared, view).await;
    }
    Ok(HeaderOnly { header: call.header(revision?) })
}

/// Builds a response that contains `keys` keys. A large one is built on a blocking thread, so that it doesn't
/// delay other callers' keep-alives.
async fn build<R: Send + 'static>(keys: usize, reply: impl FnOnce() -> R + Send + 'static) -> Result<R> {
    if keys <= MAX_INLINE_KEYS { Ok(reply()) } else { in_background(reply).await }
}

fn only(mut finished: Finished) -> (i64, crate::store::txn::Page) {
    finished.pages.pop().unwrap_or_default()
}

/// Executes a transaction and reserves the memory for its response. A read-only transaction runs on the local
/// copy.
pub(super) async fn run(call: &CallContext, txn: &Txn, is_serializable: bool) -> Result<Finished> {
    txn.check()?;
    if txn.only_reads() {
        let view =
            if is_serializable { call.caller.current_view().await? } else { call.caller.latest().await? };
        return match view.read(txn, Budget::new(MAX_INLINE_KEYS)) {
            Err(Refusal::TooManyKeys) => {
                let copy = txn.clone();
                scan(call, txn, view, move |view, budget| view.read(&copy, budget)).await
            }
            finished => {
                drop(view);
                reserve_reply(call, txn, finished?).await
            }
        };
    }
    let (index, done) = write(call, txn).await?;
    call.shared.written.notify_one();
    let done = done?;
    let finished = match complete(done) {
        Ok(finished) => reserve_reply(call, txn, finished).await,
        Err(done) => {
            async {
                let view = call.shared.local.at_least(index).await?;
                scan(call, txn, view, |view, budget| view.finish(done, budget)).await
            }
            .await
        }
    };
    // The write was applied, so don't return one of the usual error codes, which would imply that it wasn't.
    finished.map_err(|error| {
        refusals::own(
            Code::Unknown,
            format!("the write succeeded, but its response couldn't be returned: {}", error.message()),
        )
    })
}

/// Sends a transaction as a command.
async fn write(call: &CallContext, txn: &Txn) -> Result<(atomix::Index, std::result::Result<Done, Refusal>)> {
    if txn.has_puts() {
        call.caller.command(&WriteMany { txn: txn.clone(), quota: call.shared.quota() }).await
    } else {
        call.caller.command(&RemoveMany { txn: txn.clone() }).await
    }
}

/// Converts a command's response into the final result, or returns the response as an error if it contains
/// deferred reads.
fn complete(done: Done) -> std::result::Result<Finished, Done> {
    if done.outputs.iter().any(|(_, output)| matches!(output, Output::Deferred(..))) {
        return Err(done);
    }
    let pages = done.outputs.into_iter().filter_map(|(revision, output)| match output {
        Output::Ready(page) => Some((revision, page)),
        Output::Deferred(..) => None,
    });
    Ok(Finished { revision: done.revision, decisions: done.decisions, pages: pages.collect() })
}

/// Performs a large read on a blocking thread.
///
/// The read keeps its scan slot until the memory for its response is reserved, which limits how many results
/// can be waiting in memory.
async fn scan(
    call: &CallContext,
    txn: &Txn,
    view: View,
    read: impl FnOnce(&View, Budget) -> std::result::Result<Finished, Refusal> + Send + 'static,
) -> Result<Finished> {
    let turn = call.shared.scans.clone().acquire_owned().await;
    let only_keys = has_only_keys(txn);
    // If the client disconnects, this future drops `waiter`, and the thread stops at the next key.
    let waiter = Arc::new(());
    let budget = Budget::for_waiter(MAX_SCANNED_KEYS, Arc::downgrade(&waiter));
    let read = move || read(&view, budget).map(|finished| (reply_size(&finished, only_keys), finished));
    // Move the slot to the thread, because a sort keeps running even after the client disconnects.
    let (finished, _turn) = in_background(move || (read(), turn)).await?;
    match finished {
        Err(Refusal::TooManyKeys) => {
            let text = format!(
                "the request would read too many keys (the limit is {MAX_SCANNED_KEYS}): use smaller ranges"
            );
            Err(refusals::own(Code::ResourceExhausted, text))
        }
        finished => {
            let (size, finished) = finished?;
            call.reply_writer.reserve(size).await?;
            Ok(finished)
        }
    }
}

async fn reserve_reply(call: &CallContext, txn: &Txn, finished: Finished) -> Result<Finished> {
    call.reply_writer.reserve(reply_size(&finished, has_only_keys(txn))).await?;
    Ok(finished)
}

fn has_only_keys(txn: &Txn) -> bool {
    txn.steps().all(|step| matches!(step, Step::Read(read) if read.detail != Detail::Values))
}

fn reply_size(finished: &Finished, only_keys: bool) -> usize {
    let entries = || finished.pages.iter().flat_map(|(_, page)| &page.entries);
    let bytes = entries().map(|entry| if only_keys { entry.key.len() } else { entry.bytes() }).sum();
    reply_budget::size_of(entries().count(), bytes)
}
