//! Converts a rejection by the servers into an error that identifies the responsible part of the transaction.

use atomix_protocol::Index;
use atomix_protocol::access::Right;
use atomix_session::{Growth, NotDone, Outcome, SessionError};

use super::draft::DraftEffect;
use super::error::{Part, TransactionError};
use super::targets::Targets;
use crate::client::call::own_reply;
use crate::error::ResourceError;
use crate::wire::transaction::{Cause, Decision, READ_BYTES, RESULT_BYTES, decode_decision};

/// The error message for a cluster that hasn't enabled transactions.
const TRANSACTIONS_UNSUPPORTED: &str = "not done: the cluster doesn't support transactions yet; upgrade all servers, \
                               or run `atomix upgrade finish` if `atomix upgrade status` shows a hold";

/// Extracts the entry number and the servers' decision from a request's outcome.
///
/// If the request as a whole was rejected, the error identifies the responsible part where possible. `parts`
/// must include the parts of `effects`.
pub(super) fn decision_in<'a>(
    outcome: Result<Outcome, SessionError>,
    targets: &Targets,
    mut parts: impl Iterator<Item = &'a Part>,
    effects: &'a [DraftEffect],
) -> Result<(Index, Decision), TransactionError> {
    let mut at = |path: &str| parts.find(|part| part.path() == Some(path));
    let earlier_servers = || ResourceError::Declined(TRANSACTIONS_UNSUPPORTED.into());
    let (part, error) = match outcome {
        Ok(Outcome { index, body }) if let Some(decision) = decode_decision(&body) => {
            return Ok((index, decision));
        }
        Ok(_) if let Some(path) = targets.absent() => (at(&path), ResourceError::Deleted),
        Ok(Outcome { body, .. }) => match own_reply(&body, "", 0) {
            Err(error @ ResourceError::ReplyTooLarge { .. }) => (None, error),
            _ => (None, earlier_servers()),
        },
        Err(SessionError::NotDone(NotDone::UnknownKind)) => {
            (None, targets.deferred_error().unwrap_or_else(earlier_servers))
        }
        Err(error @ SessionError::NotDone(NotDone::Forbidden)) => {
            let part = match (targets.absent(), targets.session().and_then(|session| session.missing_right()))
            {
                (Some(path), _) => at(&path),
                (None, Some(missing)) if missing.right() == Right::Read => at(missing.path()),
                (None, Some(missing)) => {
                    effects.iter().map(|effect| &effect.part).find(|part| part.path() == Some(missing.path()))
                }
                (None, None) => None,
            };
            (part, error.into())
        }
        Err(error @ SessionError::NotDone(NotDone::OverQuota | NotDone::Full)) => {
            let stores = |effect: &&DraftEffect| {
                (effect.growth)(effect.call.operation.number, &effect.call.body) == Growth::Stores
            };
            (effects.iter().find(stores).map(|effect| &effect.part), error.into())
        }
        Err(error) => (None, error.into()),
    };
    Err(match part {
        Some(part) => TransactionError::Failed(part.clone(), error),
        None => error.into(),
    })
}

/// Converts the `cause` that the servers reported for `part` into an error.
///
/// This function doesn't look at the part's reply, so it can't distinguish between a conflict, an unmet
/// condition and a rejected write. A commit uses `Draft::error_of` for that.
pub(super) fn error_of_cause(part: Option<&Part>, cause: &Cause) -> TransactionError {
    let Some(part) = part.cloned() else {
        return ResourceError::Declined(
            "not done: the servers rejected a part of the transaction, but the client can't tell which one"
                .into(),
        )
        .into();
    };
    let reason: String = match cause {
        Cause::Unmet | Cause::Reply(_) => return TransactionError::Unmet(part),
        Cause::NotAllowed => "this operation can't be part of a transaction".into(),
        Cause::ReadTooMuch => format!(
            "a transaction can read at most {} MiB; split it into smaller transactions",
            READ_BYTES >> 20
        ),
        Cause::ResultsTooLarge => {
            format!(
                "a single request can return at most {} MiB; request less data at a time",
                RESULT_BYTES >> 20
            )
        }
        Cause::EventsTooLarge => {
            "the transaction would produce more events than a client can receive at once; split it into \
             smaller transactions"
                .into()
        }
    };
    TransactionError::declined(part, reason)
}
