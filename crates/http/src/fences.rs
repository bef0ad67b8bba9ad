//! Implements the `Atomix-Fence` header, which makes a write depend on locks, leaderships and tasks.
//!
//! A command can carry only one fencing token, so a write with several is sent as a transaction that requires
//! each of them. A few commands can't be part of a transaction. Such a command carries the first token, and
//! the gateway checks the others just before it sends the command.

use atomix::resource::Handle;
use atomix::resource::idempotency::Finding;
use atomix::{FencingToken, JournalError, Transaction, TransactionError, Version};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;
use utoipa::IntoParams;

use crate::callers::{Bare, Caller, Plain};
use crate::problem::{Code, Problem, Reason, Result};
use crate::request::Condition;
use crate::request::idempotency::is_replay;

const FENCE: HeaderName = HeaderName::from_static("atomix-fence");
const MAX_FENCES: usize = 32;

/// Describes the header that [`Fences`] reads, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
pub(crate) struct FenceHeader {
    /// The `fence` string that you received with a lock, leadership or task. The cluster rejects the write if
    /// there has been a newer holder. You can send up to 32 fences, separated by commas, and must then still
    /// hold all of them. When you change only a TTL, remove all values of a multimap's key, or submit a task
    /// with `keep_outcome`, the first fence is checked atomically with the write, and the others just before
    /// it.
    #[param(rename = "Atomix-Fence", nullable = false, example = "8.9, 12.40")]
    fence: Option<String>,
}

/// The distinct fencing tokens of a request, in the order in which it lists them.
pub(crate) struct Fences(Vec<FencingToken>);

/// Returns the value of `Atomix-Fence`. As usual in HTTP, repeating the header is the same as sending a list.
pub(crate) fn header_of(headers: &HeaderMap) -> Vec<u8> {
    Vec::from_iter(headers.get_all(FENCE).iter().map(HeaderValue::as_bytes)).join(&b", "[..])
}

impl<S: Send + Sync> FromRequestParts<S> for Fences {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let mut tokens = Vec::new();
        if !parts.headers.contains_key(FENCE) {
            return Ok(Fences(tokens));
        }
        for text in String::from_utf8_lossy(&header_of(&parts.headers)).split(',') {
            let token: FencingToken = text.trim().parse().map_err(|_| {
                Problem::malformed(
                    "the fence is invalid: use the `fence` string that was returned when you acquired the \
                     lock, and separate several fences with commas",
                )
            })?;
            if !tokens.contains(&token) {
                tokens.push(token);
            }
            if tokens.len() > MAX_FENCES {
                return Err(Problem::malformed(format!("a write can have at most {MAX_FENCES} fences")));
            }
        }
        Ok(Fences(tokens))
    }
}

impl Fences {
    pub(crate) fn first(&self) -> Option<&FencingToken> {
        self.0.first()
    }

    pub(crate) fn are_several(&self) -> bool {
        self.0.len() > 1
    }

    /// Makes `txn` require that all fences are held.
    pub(crate) fn require(&self, txn: &Transaction) {
        for token in &self.0 {
            txn.require_held(token);
        }
    }

    /// Commits the write that `add` adds to a transaction, provided that all fences are held.
    pub(crate) async fn commit<T>(&self, caller: &Caller, add: impl FnOnce(&Transaction) -> T) -> Result<T> {
        let txn = self.begin(caller);
        let result = add(&txn);
        txn.commit().await.map(|_| result).map_err(problem)
    }

    /// Like [`Fences::commit`], but for setting or removing a map entry or a value. Returns the write's
    /// version, and whether there was a value before.
    ///
    /// `add` must add `condition` and the write. If there is no condition, it must return a read that tells
    /// whether there is a value. We don't ask for the write's own reply, because the idempotency record would
    /// then keep the whole previous value.
    pub(crate) async fn replace<F: Future<Output = Result<bool>>>(
        &self,
        caller: &Caller,
        condition: Condition,
        add: impl Fn(&Transaction) -> Option<F>,
    ) -> Result<(Version, bool)> {
        let give_up = Instant::now() + caller.shared.limits.operation_time;
        loop {
            let txn = self.begin(caller);
            let had_value = match add(&txn) {
                Some(read) => read.await.map_err(Problem::of_read)?,
                None => condition != Condition::Absent,
            };
            if let Some(keyed) = &caller.keyed {
                keyed.set_note(vec![u8::from(had_value)].into());
            }
            match txn.commit().await {
                // A retry's read sees the original write, so use what the original request read.
                Ok(index) => match caller.keyed.as_ref().and_then(|keyed| keyed.finding()) {
                    Some(Finding::Replayed(note)) => return Ok((index.into(), note.first() == Some(&1))),
                    _ => return Ok((index.into(), had_value)),
                },
                Err(TransactionError::Conflict(_)) if Instant::now() < give_up => {}
                Err(error) if is_other_condition(&error) => return Err(condition.failed()),
                Err(error) => return Err(problem(error)),
            }
        }
    }

    /// Checks that all fences are held, before a command that can carry only the first.
    ///
    /// A transaction must involve a resource, so `add` must add a condition. Its result doesn't matter.
    pub(crate) async fn check_others(&self, add: impl FnOnce(&Transaction)) -> Result<()> {
        // A replay only fetches the reply to a write that already passed this check.
        if !self.are_several() || is_replay() {
            return Ok(());
        }
        let txn = Transaction::new();
        self.require(&txn);
        add(&txn);
        match txn.commit().await {
            Err(error) if !is_other_condition(&error) => Err(problem(error).of_read()),
            _ => Ok(()),
        }
    }

    fn begin(&self, caller: &Caller) -> Transaction {
        let txn = Transaction::new();
        // The servers report the first condition that fails, so the fences must come first.
        self.require(&txn);
        if let Some(keyed) = &caller.keyed {
            txn.set_key(keyed);
        }
        txn
    }
}

fn is_other_condition(error: &TransactionError) -> bool {
    matches!(error, TransactionError::Unmet(_)) && !error.is_fenced()
}

/// Returns the problem for a transaction that required a fence that isn't held.
pub(crate) fn not_held() -> Problem {
    Problem::new(Code::Fenced, "not done: a lock, leadership or task in `Atomix-Fence` is no longer held")
}

/// Converts the error of a transaction that the caller sent as a single write, and so doesn't know about.
fn problem(error: TransactionError) -> Problem {
    match error {
        TransactionError::Unmet(_) if error.is_fenced() => not_held(),
        TransactionError::Unmet(_) => {
            Problem::new(Code::ConditionFailed, "not done: the write's condition wasn't met")
        }
        TransactionError::Conflict(_) => {
            Problem::new(Code::Contended, "not done: this write kept conflicting with other writes; retry")
        }
        TransactionError::Refused(_, ref refusal) => {
            Problem::new(Code::Refused, format!("not done: {refusal}"))
                .because(Reason::of(&error))
                .of_journal(JournalError::of_transaction(&error))
        }
        TransactionError::Failed(_, error) => error.into(),
        error => error.into(),
    }
}

/// Like [`Caller::create`], but passes a bare handle that carries `token`. Use this for a type `H` that has
/// no `fenced` method.
pub(crate) async fn create_fenced<H: Plain, T, F: Future<Output = Result<T>>>(
    caller: &Caller,
    path: &str,
    token: &FencingToken,
    call: impl Fn(Handle<H::State>) -> F,
) -> Result<T> {
    let client = caller.client().await?;
    let open = || async {
        // Opening `H` may prepare the resource, for example by turning a queue into a task queue.
        let _prepared: H = client.open(path).await?;
        let Bare(handle) = client.with_room(|| client.atomix.get::<Bare<H::State>>(path)).await?;
        Ok(handle)
    };
    client.call(path, open, |handle: Handle<H::State>| call(caller.with_key(handle.fenced(token)))).await
}
