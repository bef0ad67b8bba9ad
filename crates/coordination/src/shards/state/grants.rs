//! Moves shards between processes, so that a shard never has two owners (L20).
//!
//! A move has two steps. We first *recall* the shard, which asks its holder to release it. Once the shard is
//! free, we *offer* it to the next process, which then claims it.
//!
//! If a holder misses the deadline for releasing a shard, we revoke the shard (L29). If the holder ignores
//! the revocation too, it loses its session. In either case, the shard moves only after it is released or the
//! session ends.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Granting, Refusal, Verdict};
use atomix_resource::{Apply, Caller, CommandContext, Context, Feature, Index, SessionId};

use super::{Grant, MemberId, Shards, of_session};
use crate::shards::layout::ShardId;
use crate::shards::op::{Claim, Key, Release, Row, SESSION_PROCESS, ShardsEvent};

/// The extra time, beyond its stop timeout, that a process gets to release a shard. This allows time for the
/// request to reach the process, and for the release to reach the cluster.
const HAND_OVER_MARGIN: Duration = Duration::from_secs(5);

impl Grant {
    pub(super) fn row(&self) -> Row {
        Row::Grant { process: self.process, token: self.token }
    }
}

impl Shards {
    /// Returns the member and the process that should currently hold a shard. Returns `None` if the member is
    /// absent, or if the shards are being resized (L23) or deleted.
    pub(super) fn intended_holder(&self, shard: &ShardId) -> Option<(MemberId, Caller)> {
        let member = self.assignee(shard)?;
        let process = self.members.get(&member)?.process?;
        (!self.is_resizing() && !self.is_deleting).then_some((member, process))
    }

    /// Asks processes to release the shards that they should no longer hold. Also offers each free shard to
    /// its intended holder if the shard was assigned or released at entry number `since` or later.
    pub(super) fn hand_over(&mut self, cx: &mut Context<'_>, since: Index) {
        if self.is_resizing() && self.grants.is_empty() {
            self.granted_count = self.count;
            self.tell(cx, Key::Count, Some(Row::Count(self.count)));
        }
        let mut recalls = BTreeMap::<Caller, Vec<_>>::new();
        for (shard, grant) in &self.grants.clone() {
            if !grant.is_recalled && self.intended_holder(shard) != Some((grant.member, grant.process)) {
                self.grants.insert(shard.clone(), Grant { is_recalled: true, ..*grant });
                recalls.entry(grant.process).or_default().push((shard.clone(), grant.token));
            }
        }
        for (process, grants) in recalls {
            self.set_deadlines(cx, process);
            cx.publish([process], &ShardsEvent::Recalled { process: process.sequence, grants });
        }
        let changed = self.slots.iter().filter(|(_, slot)| slot.since >= since).map(|(shard, _)| shard);
        self.offer(cx, changed.filter(|shard| !self.grants.contains_key(*shard)));
    }

    /// Sets a deadline for each shard that `process` was asked to release, unless the shard already has one.
    /// Does nothing if the process declared no stop timeout.
    pub(super) fn set_deadlines(&mut self, cx: &mut Context<'_>, process: Caller) {
        let Some(timeout) = self.terms_of(process).and_then(|terms| terms.stop_timeout_ms) else { return };
        let time = Duration::from_millis(timeout).saturating_add(HAND_OVER_MARGIN);
        for (claim, shard) in of_session(&self.claims, process.session) {
            let is_due =
                self.grants.get(shard).is_some_and(|grant| grant.process == process && grant.is_recalled);
            if is_due && self.supervision.hand_overs.remaining(claim, cx.time()).is_none() {
                self.supervision.hand_overs.set(cx, *claim, time);
            }
        }
    }

    /// Revokes a shard that wasn't released by its deadline, along with all shards that the same session
    /// acquired earlier.
    pub(super) fn enforce_hand_over(&mut self, cx: &mut Context<'_>, claim: Caller) {
        let grant = self.claims.get(&claim).and_then(|shard| self.grants.get(shard));
        if grant.is_none_or(|grant| grant.is_revoked) {
            return;
        }
        // Use a single revocation for all of the session's overdue shards.
        let claims = Vec::from_iter(of_session(&self.claims, claim.session).map(|(claim, _)| *claim));
        let is_overdue = |own: &&Caller| {
            **own == claim || self.supervision.hand_overs.remaining(own, cx.time()) == Some(Duration::ZERO)
        };
        let tokens = claims
            .iter()
            .filter(is_overdue)
            .filter_map(|own| Some(self.grants.get(self.claims.get(own)?)?.token));
        let through = tokens.max().unwrap_or_default();
        self.revoke(cx, &claims, through);
        cx.enforce_revocation(claim.session, through);
    }

    /// Returns whether a session still holds a shard that we asked it to release and that was also revoked.
    /// This normally means that it missed the deadline, although an operator can revoke a shard too.
    pub(super) fn has_missed_deadline(&self, session: SessionId) -> bool {
        let mut grants = of_session(&self.claims, session).filter_map(|(_, shard)| self.grants.get(shard));
        grants.any(|grant| grant.is_recalled && grant.is_revoked && self.terms_of(grant.process).is_some())
    }

    /// Offers free shards to their intended holders, sending one event to each process.
    fn offer<'a>(&self, cx: &mut Context<'_>, shards: impl IntoIterator<Item = &'a ShardId>) {
        let mut offers = BTreeMap::<Caller, Vec<_>>::new();
        for shard in shards {
            if let Some((_, process)) = self.intended_holder(shard) {
                offers.entry(process).or_default().push(shard.clone());
            }
        }
        for (process, shards) in offers {
            cx.publish([process], &ShardsEvent::Offered { process: process.sequence, shards });
        }
    }

    /// Releases the shards that `claims` acquired, and offers them again. If a deletion or resize is pending,
    /// it completes once no shard is held.
    pub(super) fn release(&mut self, cx: &mut Context<'_>, claims: &[Caller]) {
        let freed = Vec::from_iter(claims.iter().filter_map(|claim| self.take_back(cx, *claim)));
        if self.grants.is_empty() && self.is_deleting {
            cx.finish_deletion();
        } else if self.grants.is_empty() && self.is_resizing() {
            self.hand_over(cx, Index::ZERO);
        } else {
            self.offer(cx, &freed);
        }
    }

    fn take_back(&mut self, cx: &mut Context<'_>, claim: Caller) -> Option<ShardId> {
        let shard = self.claims.remove(&claim)?;
        let grant = self.grants.remove(&shard)?;
        self.tokens.remove(&grant.token);
        self.supervision.hand_overs.clear(cx, &claim);
        if let Some(slot) = self.slots.get_mut(&shard) {
            slot.since = cx.index();
        }
        self.tell(cx, Key::Grant(shard.clone()), None);
        if let Some(process) = self.processes.get_mut(&grant.process) {
            process.grants = process.grants.saturating_sub(1);
        }
        self.forget_if_gone(cx, grant.process);
        Some(shard)
    }

    /// Revokes each shard that one of `claims` acquired with a fencing token of at most `through`, and
    /// notifies its holder. The shards don't move until they are released.
    pub(super) fn revoke(&mut self, cx: &mut Context<'_>, claims: &[Caller], through: Index) {
        let mut holders = Vec::new();
        for claim in claims {
            let grant = self.claims.get(claim).and_then(|shard| self.grants.get_mut(shard));
            if let Some(grant) = grant.filter(|grant| grant.token <= through) {
                grant.is_revoked = true;
                holders.push(*claim);
            }
        }
        cx.publish(holders, &ShardsEvent::Revoked { through });
    }

    /// Revokes only the shard that `claim` acquired, and returns its holder's stop timeout.
    ///
    /// A member of 0.2.0 ignores the registry's notice, and would take [`ShardsEvent::Revoked`] to cover its
    /// earlier shards too. We therefore also ask for the shard back, which may take that much longer.
    pub(super) fn revoke_one(&mut self, cx: &mut Context<'_>, claim: Caller) -> Duration {
        let Some(shard) = self.claims.get(&claim) else { return Duration::ZERO };
        let Some(grant) = self.grants.get_mut(shard) else { return Duration::ZERO };
        grant.is_revoked = true;
        let (process, grants) = (grant.process, vec![(shard.clone(), grant.token)]);
        cx.publish([process], &ShardsEvent::Recalled { process: process.sequence, grants });
        Duration::from_millis(self.terms_of(process).and_then(|terms| terms.stop_timeout_ms).unwrap_or(0))
    }

    pub(super) fn is_revoked(&self, claim: Caller) -> bool {
        self.claims.get(&claim).and_then(|shard| self.grants.get(shard)).is_some_and(|grant| grant.is_revoked)
    }
}

impl Apply<Claim> for Shards {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Claim { process, shard }: Claim,
    ) -> Verdict<Option<u32>> {
        let claim = cx.caller();
        let is_for_session = process == SESSION_PROCESS && cx.is_on(Feature::HttpShards);
        let rightful = self.intended_holder(&shard).filter(|(_, rightful)| {
            *rightful == Caller { sequence: process, ..claim }
                || (is_for_session && rightful.session == claim.session)
        });
        let is_free = !self.grants.contains_key(&shard);
        // Don't grant a shard to a session that is being ended by force, because nobody would work on the
        // shard until that session expires.
        let Some((member, process)) = rightful.filter(|_| is_free && !cx.is_expelled(claim.session)) else {
            return Verdict::Refused(Refusal::Held);
        };
        let token = cx.grant_token();
        let grant = Grant { process, member, token, is_recalled: false, is_revoked: false };
        self.last_token = token;
        self.tokens.insert(token, ());
        self.claims.insert(claim, shard.clone());
        self.grants.insert(shard.clone(), grant);
        if let Some(process) = self.processes.get_mut(&process) {
            process.grants = process.grants.saturating_add(1);
        }
        self.tell(cx, Key::Grant(shard), Some(grant.row()));
        Verdict::Granted(self.count)
    }
}

impl Apply<Release> for Shards {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Release { claim }: Release) {
        let claim = Caller { sequence: claim, ..cx.caller() };
        self.release(cx, &[claim]);
    }
}

impl Granting for Shards {
    type Grant = Option<u32>;
    type Leave = Release;
    const REVOKES_SINGLE_GRANTS: bool = true;

    fn told(event: ShardsEvent) -> Option<GrantEvent<Option<u32>>> {
        if let ShardsEvent::Revoked { through } = event {
            Some(GrantEvent::Revoked { through })
        } else {
            None
        }
    }
}
