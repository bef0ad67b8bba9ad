//! The calls about keys. Each is a transaction of the store.

mod replies;
mod steps;

use std::sync::Arc;

use tonic::Code;

pub(super) use self::replies::key_value;
pub(super) use self::steps::span;
use super::call::{CallContext, in_background};
use super::local::View;
use super::{Result, refusals, reply_budget};
use crate::store::op::{Compact, Done, Output, Refusal, Remove, RemoveMany, Write, WriteMany};
use crate::store::txn::{Detail, Step, Txn};
use crate::store::{Budget, Finished};
use crate::wire::messages::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, HeaderOnly, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};

/// Maximum number of keys that a read visits on the thread of its connection.
const MAX_INLINE_KEYS: usize = 2_000;
/// Maximum number of keys that the reads of one request visit.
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
    Ok(HeaderOnly { header: call.header(revision?) })
}

/// Builds a reply with this many keys. The keep-alives of other callers must not wait for a large one.
async fn build<R: Send + 'static>(keys: usize, reply: impl FnOnce() -> R + Send + 'static) -> Result<R> {
    if keys <= MAX_INLINE_KEYS { Ok(reply()) } else { in_background(reply).await }
}

fn only(mut finished: Finished) -> (i64, crate::store::txn::Page) {
    finished.pages.pop().unwrap_or_default()
}

/// Runs a transaction, and reserves the memory for its reply.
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
    // The usual codes would tell the client that nothing was done.
    finished.map_err(|error| {
        refusals::own(
            Code::Unknown,
            format!("the write succeeded, but its response couldn't be returned: {}", error.message()),
        )
    })
}

/// Sends a transaction that writes. The first command is one that servers of 0.1.2 have too.
async fn write(call: &CallContext, txn: &Txn) -> Result<(atomix::Index, std::result::Result<Done, Refusal>)> {
    let (caller, quota) = (&call.caller, call.shared.quota());
    let usual = if txn.has_puts() {
        caller.command(&Write { txn: txn.clone(), quota }).await?
    } else {
        caller.command(&Remove { txn: txn.clone() }).await?
    };
    if !matches!(usual.1, Err(Refusal::TooManyKeys | Refusal::LeaseFull)) {
        return Ok(usual);
    }
    let large = if txn.has_puts() {
        caller.command_if_known(&WriteMany { txn: txn.clone(), quota }).await?
    } else {
        caller.command_if_known(&RemoveMany { txn: txn.clone() }).await?
    };
    large.ok_or_else(refusals::too_many_keys_for_earlier_servers)
}

/// Returns the results of a command, or the command's reply if it has deferred a read.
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

/// Does a long read. It keeps its turn until its reply has a permit, so that few results wait in memory.
async fn scan(
    call: &CallContext,
    txn: &Txn,
    view: View,
    read: impl FnOnce(&View, Budget) -> std::result::Result<Finished, Refusal> + Send + 'static,
) -> Result<Finished> {
    let turn = call.shared.scans.clone().acquire_owned().await;
    let only_keys = has_only_keys(txn);
    // If the caller leaves, this future drops the waiter, and the thread stops at its next key.
    let waiter = Arc::new(());
    let budget = Budget::for_waiter(MAX_SCANNED_KEYS, Arc::downgrade(&waiter));
    let read = move || read(&view, budget).map(|finished| (reply_size(&finished, only_keys), finished));
    // The thread holds the turn, because it finishes a sort even without a caller.
    let (finished, _turn) = in_background(move || (read(), turn)).await?;
    match finished {
        Err(Refusal::TooManyKeys) => {
            let text = format!(
                "the request would read more than the limit of {MAX_SCANNED_KEYS} keys: use smaller ranges"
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
