//! The server side of revocation. The registry revokes grants, and expels any session that still holds them
//! after a grace period.
//!
//! An *order* is an operator's command to revoke grants or to end a session. A revocation covers all of a
//! session's grants on one resource, up to and including the token `through`. If the order names a token and
//! the resource supports it, a *single* revocation covers only that grant. Such a resource knows which of its
//! grants are revoked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_protocol::envelope::OpenResource;
use atomix_protocol::expulsion::Expulsion;
use atomix_protocol::feature::Feature;
use atomix_protocol::{Index, ResourceId, SessionId, codec, limits};
use atomix_session::{Context as EntryContext, Intervention, TimerId};
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::server::registry::state::State;
use crate::server::registry::stopped::{CallOutcome, guarded};
use crate::state::context::Caller;
use crate::state::resource::kind_name;
use crate::state::{audit_log, permissions};
use crate::wire::millis;
use crate::wire::revocation::{
    Holding, Order, OrderReply, Progress, Selection, notice_address, single_notice,
};

/// How many expulsions are remembered after their sessions end, so that a client that was unreachable can
/// still learn the reason.
const REMEMBERED: usize = 1_024;
/// The maximum number of holders whose clients are described in a response, so that it fits in a frame.
const DESCRIBED: usize = 100;
/// The maximum grace period. A limit is needed because the timer stays pending for the whole period, even if
/// the holder releases its grants sooner.
const MAX_GRACE: Duration = limits::SESSION_TIMEOUT_MAX;

/// The revocations and expulsions in progress.
///
/// This is empty until the first order or the first revocation that a resource starts itself. Older servers
/// stop at the first order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revocations {
    /// The revocations whose grace period is running, keyed by the timer that ends the period. An entry
    /// remains after the holder releases its grants, so that a release needs no extra work.
    #[serde(with = "crate::state::ordered")]
    graces: OrdMap<TimerId, Grace>,
    /// Expelled sessions that are still open.
    #[serde(with = "crate::state::ordered")]
    expelled: OrdMap<SessionId, Expulsion>,
    /// The most recent expelled sessions that ended, ordered by the entry number at which they ended.
    #[serde(with = "crate::state::ordered")]
    ended: OrdMap<(Index, SessionId), Expulsion>,
}

/// The grants that a session must release before its grace period ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Grace {
    resource: ResourceId,
    session: SessionId,
    through: Index,
}

impl Revocations {
    /// Returns whether a session is expelled and still open.
    pub(crate) fn is_expelled(&self, session: SessionId) -> bool {
        self.expelled.contains_key(&session)
    }

    /// Returns why a session was expelled. The reason remains available for a while after the session ends.
    pub(crate) fn expulsion(&self, session: SessionId) -> Option<Expulsion> {
        let ended = || self.ended.iter().find(|((_, ended), _)| *ended == session).map(|(_, reason)| reason);
        self.expelled.get(&session).or_else(ended).copied()
    }

    /// Returns the highest revoked token of each holder whose grace period is running.
    pub(crate) fn revoked_tokens(&self) -> BTreeMap<(ResourceId, SessionId), Index> {
        let mut tokens = BTreeMap::new();
        for Grace { resource, session, through } in self.graces.values().copied() {
            let greatest = tokens.entry((resource, session)).or_insert(through);
            *greatest = through.max(*greatest);
        }
        tokens
    }

    /// Records that a session ended at the log entry `index`, if the session was expelled.
    pub(crate) fn session_ended(&mut self, index: Index, session: SessionId) {
        if !self.is_expelled(session) {
            return;
        }
        self.ended.extend(self.expelled.remove(&session).map(|reason| ((index, session), reason)));
        if self.ended.len() > REMEMBERED
            && let Some((oldest, _)) = self.ended.get_min().copied()
        {
            self.ended.remove(&oldest);
        }
    }
}

impl State {
    /// Applies an operator's command to revoke grants or end a session, and returns the response.
    pub(crate) fn apply_order(
        &mut self,
        cx: &mut EntryContext<'_>,
        operator: SessionId,
        open: &OpenResource,
    ) -> Bytes {
        let (act, object, reply) = match codec::from_bytes(&open.configuration) {
            Ok(Order::Revoke(selection)) => {
                ("revoke", open.path.clone(), self.revoke(cx, operator, &open.path, selection))
            }
            // Ending a session requires `manage` permission on `/`. The leader checked the operator's
            // permission only for `open.path`, so accept only the path of the ACL resource, which requires
            // that permission.
            Ok(Order::End(session)) if open.path == permissions::PATH => {
                ("session-end", format!("session {session}"), self.end(cx, operator, session))
            }
            Ok(Order::End(_)) | Err(_) => return OrderReply::Malformed.encode(),
        };
        cx.intervene(audit_log::record(operator, act, object, reply.describe()));
        reply.encode()
    }

    fn end(&mut self, cx: &mut EntryContext<'_>, operator: SessionId, session: SessionId) -> OrderReply {
        // An operator can't expel its own session, because it would never get the response.
        if session == operator {
            return OrderReply::OwnSession;
        }
        let Some(timeout) = cx.timeout_of(session) else { return OrderReply::NotOpen };
        self.revocations.expelled.entry(session).or_insert(Expulsion::Ordered);
        self.delegations.cut_off(cx, session);
        cx.intervene(Intervention::Ended { operator, session });
        let [operator, client] =
            [operator, session].map(|session| Box::new(cx.client_of(session).unwrap_or_default()));
        OrderReply::Ending { operator, client, timeout_ms: millis(timeout) }
    }

    fn revoke(
        &mut self,
        cx: &mut EntryContext<'_>,
        operator: SessionId,
        path: &str,
        selection: Selection,
    ) -> OrderReply {
        let Some(resource) = self.paths.get(path).copied() else { return OrderReply::NotHeld };
        let grants = match self.grants_at(resource, None) {
            Ok(grants) if grants.is_empty() => return OrderReply::NotHeld,
            Ok(grants) => grants,
            Err(reply) => return reply,
        };
        let holders = selection.holders_among(&grants);
        if holders.is_empty() {
            return OrderReply::OtherHolder;
        }
        if holders.len() > 1 && !selection.all {
            return OrderReply::SeveralHolders;
        }
        let is_single = cx.level(Feature::SingleRevocations.name()) > 0 && self.revokes_singly(resource);
        let single = grants.iter().find(|(_, token)| is_single && selection.token == Some(*token));
        // Publish the notices first, so that a holder already knows the reason when it learns of the loss.
        let outcome = if let Some(&(request, _)) = single {
            cx.publish(
                vec![(request.session, notice_address(request.instance))],
                single_notice(request.sequence),
            );
            self.change(cx, resource, |machine, mut context| machine.revoke_one(&mut context, request))
        } else {
            publish_notices(cx, &grants, &holders);
            self.change(cx, resource, |machine, mut context| {
                for (session, through) in &holders {
                    machine.revoke_grants(&mut context, *session, *through);
                }
                Duration::ZERO
            })
        };
        let extra_grace = match outcome {
            CallOutcome::Done(extra_grace) => extra_grace,
            CallOutcome::Stopped(reason) => return OrderReply::Stopped(reason),
            CallOutcome::Missing => Duration::ZERO,
        };
        let mut holdings = Vec::new();
        for (session, through) in holders {
            // A session that already ended has no timeout. Its cleanup will release its grants soon.
            let timeout = cx.timeout_of(session).unwrap_or_default();
            let grace = selection.grace_ms.map_or(timeout / 2, Duration::from_millis);
            let grace = grace.saturating_add(extra_grace).min(MAX_GRACE);
            let deadline = cx.time().plus(grace);
            self.revocations.graces.insert(cx.timers().set(deadline), Grace { resource, session, through });
            cx.intervene(Intervention::Revoked {
                operator,
                session,
                path: path.into(),
                token: through,
                grace,
            });
            let client = if holdings.len() < DESCRIBED { cx.client_of(session) } else { None };
            holdings.push(Holding {
                session,
                client,
                through,
                grace_ms: millis(grace),
                timeout_ms: millis(timeout),
            });
        }
        OrderReply::Revoked { operator: Box::new(cx.client_of(operator).unwrap_or_default()), holdings }
    }

    /// Starts the grace period for grants that were revoked by the resource itself, rather than by an
    /// operator (L29).
    pub(crate) fn enforce_revocation(
        &mut self,
        cx: &mut EntryContext<'_>,
        resource: ResourceId,
        session: SessionId,
        through: Index,
    ) {
        let (Some(timeout), Some(slot)) = (cx.timeout_of(session), self.resources.get(&resource)) else {
            return;
        };
        let deadline = cx.time().plus(timeout / 2);
        self.revocations.graces.insert(cx.timers().set(deadline), Grace { resource, session, through });
        cx.intervene(Intervention::Overdue { session, path: slot.path.to_string(), token: through });
    }

    /// If `timer` ends a grace period and the holder still has its revoked grants, expels the holder (L19).
    pub(crate) fn end_grace(&mut self, cx: &mut EntryContext<'_>, timer: TimerId) {
        let Some(grace) = self.revocations.graces.remove(&timer) else { return };
        let Grace { resource, session, through } = grace;
        let is_open = cx.timeout_of(session).is_some();
        if is_open
            && !self.revocations.is_expelled(session)
            && self.kept(grace).any(|token| !self.has_own_grace(cx, grace, token))
            && let Some(slot) = self.resources.get(&resource)
        {
            self.revocations.expelled.insert(session, Expulsion::RevocationIgnored);
            cx.intervene(Intervention::Ignored { session, path: slot.path.to_string(), token: through });
            self.delegations.cut_off(cx, session);
        }
    }

    /// Responds to a query that asks whether a revocation has completed, or whether an expelled session has
    /// ended.
    pub(crate) fn progress(&self, progress: &Progress) -> Bytes {
        Progress::answer(match *progress {
            Progress::Handover { ref path, session, through } => {
                let resource = self.paths.get(path.as_str()).copied();
                resource
                    .is_none_or(|resource| self.kept(Grace { resource, session, through }).next().is_none())
            }
            Progress::Ending(session) => !self.revocations.is_expelled(session),
        })
    }

    /// Returns the tokens of the revoked grants that a session still holds. Grants on a stopped resource
    /// don't count, because the session can't release them.
    fn kept(&self, Grace { resource, session, through }: Grace) -> impl Iterator<Item = Index> {
        let grants = self.grants_at(resource, Some(session)).unwrap_or_default().into_iter();
        let is_spared = move |request| {
            self.resources.get(&resource).and_then(|slot| slot.machine.is_revoked(request)) == Some(false)
        };
        let revoked = grants.filter(move |(request, token)| {
            request.session == session && *token <= through && !is_spared(*request)
        });
        revoked.map(|(_, token)| token)
    }

    /// Returns whether an earlier grant than that of `ended` was revoked singly, and still has time.
    fn has_own_grace(&self, cx: &EntryContext<'_>, ended: Grace, token: Index) -> bool {
        token < ended.through
            && cx.level(Feature::SingleRevocations.name()) > 0
            && self.revokes_singly(ended.resource)
            && self.revocations.graces.values().any(|grace| *grace == Grace { through: token, ..ended })
    }

    pub(crate) fn revokes_singly(&self, resource: ResourceId) -> bool {
        self.resources.get(&resource).is_some_and(|slot| slot.machine.revokes_singly())
    }

    /// Returns a resource's revocable grants, or the response that explains why nothing can be revoked.
    fn grants_at(
        &self,
        resource: ResourceId,
        session: Option<SessionId>,
    ) -> Result<Vec<(Caller, Index)>, OrderReply> {
        let slot = self.resources.get(&resource).ok_or(OrderReply::NotHeld)?;
        if let Some(stopped) = self.stopped.get(&resource) {
            return Err(OrderReply::Stopped(stopped.reason.clone()));
        }
        let grants = guarded(|| slot.machine.revocable_grants(session)).ok().flatten();
        grants.ok_or_else(|| OrderReply::NotRevocable(kind_name(slot.kind).into()))
    }
}

impl Selection {
    /// Returns the sessions that hold any of the selected grants, each with the highest token among those
    /// grants.
    fn holders_among(&self, grants: &[(Caller, Index)]) -> BTreeMap<SessionId, Index> {
        let mut holders = BTreeMap::new();
        for (holder, token) in grants {
            let is_selected = self.session.is_none_or(|session| session == holder.session)
                && self.token.is_none_or(|selected| selected == *token);
            if is_selected {
                let through = holders.entry(holder.session).or_insert(*token);
                *through = (*through).max(*token);
            }
        }
        holders
    }
}

/// Notifies each instance that holds a revoked grant that an operator revoked it.
fn publish_notices(
    cx: &mut EntryContext<'_>,
    grants: &[(Caller, Index)],
    holders: &BTreeMap<SessionId, Index>,
) {
    let instances = grants.iter().filter_map(|(holder, token)| {
        let through = holders.get(&holder.session).filter(|through| token <= through)?;
        Some((holder.session, holder.instance, *through))
    });
    for (session, instance, through) in instances.collect::<BTreeSet<_>>() {
        cx.publish(vec![(session, notice_address(instance))], codec::to_bytes(&through));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_revocations_in_a_snapshot() {
        let mut revocations = Revocations::default();
        let grace = Grace { resource: ResourceId(2), session: SessionId(3), through: Index(4) };
        revocations.graces.insert(TimerId(1), grace);
        revocations.expelled.insert(SessionId(5), Expulsion::Ordered);
        revocations.expelled.insert(SessionId(6), Expulsion::RevocationIgnored);
        revocations.session_ended(Index(7), SessionId(6));
        assert_eq!(codec::to_bytes(&revocations)[..], [1, 1, 2, 3, 4, 1, 5, 0, 1, 7, 6, 1]);
    }

    #[test]
    fn only_the_latest_expulsions_are_remembered() {
        let mut revocations = Revocations::default();
        // The oldest session ends last.
        for (index, session) in (0..=REMEMBERED as u64).rev().map(SessionId).enumerate() {
            revocations.expelled.insert(session, Expulsion::Ordered);
            revocations.session_ended(Index(index as u64), session);
        }
        assert_eq!(revocations.expulsion(SessionId(0)), Some(Expulsion::Ordered));
        assert_eq!(revocations.expulsion(SessionId(REMEMBERED as u64)), None);
        assert!(revocations.expelled.is_empty());
    }
}
