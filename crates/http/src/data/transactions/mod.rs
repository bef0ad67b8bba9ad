//! The route for transactions, which accepts the same JSON as `atomix txn`.

mod schema;

use atomix::queue::StepRefusal;
use atomix::resource::encoding::Any;
use atomix::resource::idempotency::{Finding, KeyedRequest};
use atomix::{JournalError, QueueError, Transaction, TransactionError};
use axum::Extension;
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::Instant;
use utoipa::ToSchema;
use utoipa_axum::routes;

use self::schema::TransactionBody;
use crate::callers::{Caller, Client};
use crate::fences::{FenceHeader, Fences, not_held};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Reason, Result, step_problem};
use crate::request::NoParams;
use crate::request::idempotency::{Writes, is_replay};
use crate::request::json::{Data, Json};
use crate::transactions::{Answer, Handles, NotOpened, Place, Plan, Report, attempt, list};

/// Lets a client that reads in several requests tell whether their results belong to one state.
const READ_VERSION: &str = "atomix-read-version";

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(run_transaction))
}

/// The results of a transaction. Operations that return nothing have `null` as their result.
#[derive(Serialize, ToSchema)]
struct TransactionResult {
    /// Always `true`.
    done: bool,
    /// The version shared by all of the transaction's writes, or `null` if it has no `then` operations.
    #[schema(required)]
    version: Option<u64>,
    /// The results of the `read` operations, which see the state before the transaction's writes. In a
    /// replayed response, this is `null` if the results were larger than 256 KiB, or were dropped to make
    /// space.
    #[schema(required, value_type = Option<Vec<Data>>)]
    read: Option<Box<RawValue>>,
    #[schema(value_type = Vec<Data>)]
    then: Data,
}

/// The outcome of a transaction. Either it committed, or one of its requirements wasn't met, in which case
/// `Unmet` identifies the part that failed.
enum Outcome<'a> {
    Done(Report),
    Unmet(&'a Place),
}

/// A transaction, along with the fencing tokens and idempotency key from the request's headers.
struct Run<'a> {
    plan: &'a Plan,
    fences: Fences,
    keyed: Option<&'a KeyedRequest>,
}

/// Runs an atomic transaction across several resources.
///
/// The transaction checks its conditions, performs its reads and applies all of its writes, or else changes
/// nothing. To process a task exactly once, include a `tasks done` operation and set its `token` to the
/// `token_text` that you received with the task.
///
/// `tasks done` counts as two operations, needs no session, and only works for a task that was taken over
/// HTTP. Similarly, `tasks step` stores the output of a step that you have begun, so that the transaction's
/// writes take effect exactly once.
#[utoipa::path(post, path = "/v1/transactions", tag = "transactions", params(FenceHeader),
    request_body = TransactionBody, responses(
    (status = 200, description = "The transaction was committed", body = TransactionResult,
        headers(("Atomix-Read-Version" = u64, description = "For a transaction without `then` operations, \
            the version of the state that it read. That state includes all writes with this version or a \
            lower one, and no others"))),
    (status = 409, description = "An operation was rejected, a guard in `Atomix-Fence` is \
        no longer held, or a write with a version condition needs `tagged=true` to keep the stored types"),
    (status = 412, description = "A condition wasn't met, or the task in `tasks done` or `tasks step` is no \
        longer held. `unmet` identifies the part of the transaction that failed, such as `if[0]`"),
))]
async fn run_transaction(
    caller: Caller,
    _: NoParams,
    fences: Fences,
    Json(Data(json)): Json<Data>,
) -> Result<Response> {
    let plan = parse(&json)?;
    let written = plan.first_effect().map(|place| place.path.clone());
    let keyed = caller.keyed.as_ref().filter(|_| written.is_some());
    let response = match (Run { plan: &plan, fences, keyed }).until_decided(&caller).await {
        Ok(Outcome::Done(report)) => done(&report, keyed),
        Ok(Outcome::Unmet(place)) => {
            let cause = if place.needs_task() {
                "refers to a task that you no longer hold, or uses a `token` that was rounded (send the \
                 `token_text` that you received with the task)"
            } else {
                "does not hold"
            };
            let detail = format!("not done: {place} {cause}; nothing was changed");
            Problem::new(Code::ConditionFailed, detail)
                .with_fields(json!({ "done": false, "unmet": place.name }))
        }
        Err(problem) if written.is_none() => problem.of_read().into_response(),
        Err(problem) => problem.into_response(),
    };
    Ok((Extension(written.map_or(Writes::Nothing, Writes::At)), response).into_response())
}

fn parse(json: &Any) -> Result<Plan> {
    let plan = Plan::parse(json).map_err(Problem::malformed)?;
    plan.check_length().map_err(|reason| Problem::new(Code::TooLarge, reason))?;
    Ok(plan)
}

fn done(report: &Report, keyed: Option<&KeyedRequest>) -> Response {
    let read = match keyed.and_then(KeyedRequest::finding) {
        // If this is a retry, return the read results that are stored in the idempotency record. The retry's
        // own reads ran after the original writes, so their results may differ.
        Some(Finding::Replayed(note)) => crate::json::reads::from_note(&note),
        _ => serde_json::value::to_raw_value(&Data(list(&report.reads))).ok(),
    };
    let version = report.version.map(|version| version.0);
    let body = Json(TransactionResult { done: true, version, read, then: Data(list(&report.effects)) });
    let mut response = body.into_response();
    if version.is_none() {
        response.headers_mut().insert(READ_VERSION, HeaderValue::from(report.index.0));
    }
    response
}

/// Prefixes a problem's message with the part of the transaction that caused it.
fn blame(place: &Place, problem: Problem) -> Problem {
    Problem { detail: format!("{place}: {}", problem.detail), ..problem }
}

impl<'a> Run<'a> {
    async fn until_decided(&self, caller: &Caller) -> Result<Outcome<'a>> {
        let client = caller.client().await?;
        let give_up = Instant::now() + caller.shared.limits.operation_time;
        match self.with_handles(&client, give_up).await {
            // A cached handle may refer to a resource that was since deleted, so retry with new handles.
            Err(problem) if problem.code == Code::Deleted => {
                self.plan.places().for_each(|place| Handles::forget(&client, place));
                self.with_handles(&client, give_up).await
            }
            result => result,
        }
    }

    async fn with_handles(&self, client: &Client, give_up: Instant) -> Result<Outcome<'a>> {
        let handles = match Handles::open_kept(client, self.plan).await {
            Ok(handles) => handles,
            Err(NotOpened::Missing(place)) => return Ok(Outcome::Unmet(place)),
            // This request's transaction hasn't taken effect, so report the error as *not done*.
            Err(NotOpened::Failed(place, error)) => {
                return Err(blame(place, client.explain(&place.path, Problem::from(error).of_read())));
            }
        };
        self.check_edits(client, &handles).await?;
        loop {
            let error = match attempt(&handles, self.plan, |txn, reads| self.complete(txn, reads)).await {
                Ok(report) => return Ok(Outcome::Done(report)),
                Err(error) => error,
            };
            let Some(place) = error.part().and_then(|part| self.plan.place_of(part)) else {
                return Err(match error {
                    TransactionError::Unmet(_) => not_held(),
                    error => error.into(),
                });
            };
            match error.reason().and_then(|reason| reason.downcast_ref()) {
                Some(QueueError::Step(StepRefusal::Lost)) => return Ok(Outcome::Unmet(place)),
                Some(QueueError::Step(refusal)) => return Err(blame(place, step_problem(*refusal))),
                _ => {}
            }
            let problem = match error {
                TransactionError::Unmet(_) => return Ok(Outcome::Unmet(place)),
                TransactionError::Refused(..) if place.completes_task() => return Ok(Outcome::Unmet(place)),
                TransactionError::Conflict(_) if Instant::now() < give_up => continue,
                TransactionError::Conflict(_) => Problem::new(
                    Code::Contended,
                    "not done: this read kept conflicting with concurrent writes; retry, or move it to \
                     a read-only transaction",
                ),
                TransactionError::Refused(_, ref refusal) => {
                    Problem::new(Code::Refused, format!("not done: {refusal}; nothing was changed"))
                        .because(Reason::of(&error))
                        .of_journal(JournalError::of_transaction(&error))
                }
                TransactionError::Failed(_, error) => client.explain(&place.path, error.into()),
                error => error.into(),
            };
            return Err(blame(place, problem));
        }
    }

    /// Rejects an edit that would lose a value's types.
    async fn check_edits(&self, client: &Client, handles: &Handles) -> Result<()> {
        let (place, problem) = match self.plan.lossy_edit(handles).await {
            Ok(None) => return Ok(()),
            Ok(Some((place, loss))) => {
                let detail = format!("nothing was changed because {loss}: read and write with `tagged=true`");
                (place, Problem::new(Code::Refused, detail))
            }
            Err((place, error)) => (place, client.explain(&place.path, Problem::from(error).of_read())),
        };
        Err(blame(place, problem))
    }

    /// Adds the request's idempotency key and fencing tokens to the transaction.
    ///
    /// The results of the reads are stored as the idempotency record's note, because a retry can no longer
    /// read the state from before the writes.
    fn complete(&self, txn: &Transaction, reads: &[Answer]) {
        if let Some(keyed) = self.keyed {
            txn.set_key(keyed);
        }
        self.fences.require(txn);
        if let Some(keyed) = self.keyed {
            // Store the read results in the idempotency record. A replay can skip this, because it returns
            // the results that the original request stored.
            keyed.set_note(if is_replay() { Bytes::new() } else { crate::json::reads::to_note(list(reads)) });
        }
    }
}
