//! The server side of fencing. The registry checks a fenced command's token with the lock that issued it, and
//! applies the command in the same log entry.
//!
//! These checks start only after a client logs an *announcement*. Older servers stop at that entry, which
//! keeps them from silently diverging.

use atomix_protocol::envelope::{Operation, OperationStatus};
use atomix_protocol::feature::Feature;
use atomix_protocol::{Index, ResourceId, SessionId};
use atomix_session::Context as EntryContext;
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::server::registry::Registry;
use crate::server::registry::state::State;
use crate::server::registry::stopped::guarded;
use crate::state::fencing::TokenCheck;
use crate::state::operation::Reply;
use crate::state::resource::is_user_defined;
use crate::wire::fencing::{self as wire, FenceRefusal, FencingToken};

/// The replicated state for checking fencing tokens.
///
/// Apart from the exception in `record_token`, this is empty until the first announcement. Until then, older
/// servers have the same state and can read the snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tokens {
    /// Whether any client has sent the fencing announcement, which tells the servers to start checking each
    /// token with the lock that issued it.
    is_announced: bool,
    /// The latest token that each resource granted. The registry tracks this because a lock forgets a token
    /// when its holder releases it.
    #[serde(with = "crate::state::ordered")]
    latest: OrdMap<ResourceId, Index>,
}

impl Tokens {
    /// Forgets a resource that was removed.
    pub(crate) fn forget(&mut self, resource: ResourceId) {
        self.latest.remove(&resource);
    }
}

impl State {
    /// Returns whether a token is currently held. If a custom lock doesn't list its tokens, its latest one
    /// counts as held.
    pub(crate) fn is_held(&self, token: FencingToken) -> bool {
        let Some(slot) = self.resources.get(&token.lock) else { return false };
        let ask = || match slot.machine.judge_token(token.token) {
            Some(answer) => Some(answer.is_ok()),
            None => slot.machine.held_tokens().map(|held| held.contains(&token.token)),
        };
        let is_latest = || self.tokens.latest.get(&token.lock) == Some(&token.token);
        guarded(ask).is_ok_and(|answer| answer.unwrap_or_else(is_latest))
    }

    /// Records that a resource granted the current entry number as a token.
    pub(crate) fn record_token(&mut self, cx: &EntryContext<'_>, resource: ResourceId) {
        // Tokens are normally recorded only after the fencing announcement, which asks each lock for its
        // current tokens. A custom lock that doesn't report its tokens can't provide them then, so record
        // those as soon as the feature is enabled. This can't make servers diverge, because an application
        // that was built before this feature has no such lock.
        let forgets_tokens = || {
            let slot = self.resources.get(&resource).filter(|slot| is_user_defined(slot.kind));
            slot.is_some_and(|slot| guarded(|| slot.machine.held_tokens()).is_ok_and(|held| held.is_none()))
        };
        if self.tokens.is_announced || (forgets_tokens() && cx.level(Feature::Fencing.name()) > 0) {
            self.tokens.latest.insert(resource, cx.index());
        }
    }

    /// Applies a fencing announcement and returns the response. The first announcement records the highest
    /// token that is currently held on each lock. From then on, every new token is recorded as it is issued.
    pub(crate) fn announce_fencing(&mut self) -> Bytes {
        if std::mem::replace(&mut self.tokens.is_announced, true) {
            return wire::accepted();
        }
        for (resource, slot) in &self.resources {
            let held = guarded(|| slot.machine.held_tokens()).ok().flatten().unwrap_or_default();
            if let Some(latest) = held.into_iter().max() {
                self.tokens.latest.insert(*resource, latest);
            }
        }
        wire::accepted()
    }

    /// Checks a token with the lock that issued it (L16). Returns `None` if the lock is a custom resource
    /// that doesn't report its tokens.
    fn ask_lock(&self, FencingToken { lock, token }: FencingToken) -> Option<Result<(), FenceRefusal>> {
        let Some(slot) = self.resources.get(&lock) else { return Some(Err(FenceRefusal::NoSuchLock)) };
        if let Some(answer) = slot.machine.judge_token(token) {
            return Some(answer);
        }
        let recorded = self.tokens.latest.get(&lock).copied();
        if recorded == Some(token) {
            return Some(Ok(()));
        }
        // If a custom lock panics here, treat it as holding no tokens.
        let held = guarded(|| slot.machine.held_tokens()).unwrap_or(Some(Vec::new()));
        let does_not_tell = held.is_none() && recorded.is_none() && is_user_defined(slot.kind);
        if does_not_tell {
            return None;
        }
        let held = held.unwrap_or_default();
        if held.contains(&token) {
            return Some(Ok(()));
        }
        // This also rejects a token that was released before the first announcement, because such a token was
        // never recorded.
        Some(Err(match held.into_iter().chain(recorded).max() {
            Some(greatest) if lock.0 < token.0 && token < greatest => {
                FenceRefusal::OutOfDate { token, greatest }
            }
            _ => FenceRefusal::NotAToken,
        }))
    }
}

impl Registry {
    /// Applies an operation. If the operation is wrapped or marked, and a client has sent the fencing
    /// announcement, first checks its token with the lock that issued it.
    pub(crate) fn apply_operation(
        &mut self,
        cx: &mut EntryContext<'_>,
        session: SessionId,
        operation: Operation,
        body: &Bytes,
        is_marked: bool,
    ) -> Bytes {
        let asks_locks = self.state.tokens.is_announced;
        if asks_locks && operation.number == wire::WRAPPER {
            return self.apply_wrapped(cx, session, operation, body);
        }
        // Pass the result to the resource instead of rejecting the command here, because the resource's
        // `Fences` must still record an accepted token. Older clients rely on that record.
        let checked = if asks_locks && is_marked { self.check_token(session, operation, body) } else { None };
        self.command(cx, session, operation, body, checked).into_bytes()
    }

    /// Extracts the fencing token from the body of a marked operation, and checks it with the lock that
    /// issued it.
    fn check_token(&self, session: SessionId, operation: Operation, body: &Bytes) -> Option<TokenCheck> {
        let resource = self.state.instance_of(session, operation.instance)?;
        let token = wire::token_in(self.state.resources.get(&resource)?.machine.encoding(), body)?;
        Some(TokenCheck { token, answer: self.state.ask_lock(token)? })
    }

    fn apply_wrapped(
        &mut self,
        cx: &mut EntryContext<'_>,
        session: SessionId,
        wrapper: Operation,
        body: &Bytes,
    ) -> Bytes {
        let Some((token, number, body)) = wire::unwrap(body) else {
            return Reply::refused(OperationStatus::Malformed).into_bytes();
        };
        match self.state.ask_lock(token).unwrap_or(Err(FenceRefusal::LockDoesNotTell)) {
            Ok(()) => self.command(cx, session, Operation { number, ..wrapper }, &body, None).into_bytes(),
            Err(refusal) => wire::refused(refusal),
        }
    }
}
