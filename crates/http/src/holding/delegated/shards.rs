//! Runs the cluster's side of a shard member for a delegated session (L31).
//!
//! The caller only polls. The gateway claims each shard that is offered to the member, and responds with all
//! of the member's shards, so a claim whose response was lost appears in the next poll.

use std::sync::atomic::Ordering;
use std::time::Duration;

use atomix::ResourceError;
use atomix::resource::delegation::{
    self, Action, Answer, Call, Name, Poll, REQUEST, Renewal, Shortage, Wakes, digest, open_error, reply_of,
};
use atomix::resource::encoding::decode_postcard;
use atomix::resource::{Bytes, LocalTime, Resource};
use atomix::shards::op::{Claim, Fail, HeldShard, JoinWith, Leave, Offers, Release, SESSION_PROCESS};
use atomix::shards::{Departure, MOST_SHARDS, ShardId, Shards, ShardsError};
use futures_util::future::join_all;
use serde_json::json;
use tokio::time::timeout;

use super::kinds::{self, Request};
use super::{Contact, RECONNECTION, Reply, SessionRequest, unexpected};
use crate::holding::grant::{Cause, Ending, Grant, Kind, LostGrant};
use crate::holding::opening::random;
use crate::holding::refusals;
use crate::holding::rejection::Rejection;
use crate::holding::shards::{MemberState, OwnedShards};
use crate::json::{milliseconds, shard_json};
use crate::problem::{Code, Problem, Result};

fn leave(departure: Departure) -> Call {
    Call::of(&Leave { process: REQUEST, departure })
}

impl Request {
    pub(super) fn shard_member(name: Name, join: &JoinWith) -> Self {
        let refusal =
            |reply: &Bytes| Ok(reply_of::<Shards, JoinWith>(reply)?.map(drop).map_err(ShardsError::from)?);
        // A canceled join must not take the shards away from a member that is about to try again.
        let mut request = Request::new::<Shards>(name, Call::of(join), leave(Departure::Restart), refusal);
        request.ask.release = leave(Departure::HandOver);
        request.with_terms(&[json!(join).to_string().as_bytes()])
    }

    fn shard(name: Name, shard: ShardId) -> Self {
        let claim = Call::of(&Claim { process: SESSION_PROCESS, shard });
        // The resource refuses a claim if its offer is out of date, or if another poll was faster.
        let refusal = |reply: &Bytes| Ok(reply_of::<Shards, Claim>(reply).map(drop)?);
        Request::new::<Shards>(name, claim, Call::of(&Release { claim: REQUEST }), refusal)
    }
}

/// Adds the fields that only a shard has to its grant.
pub(super) fn describe(grant: Grant, details: &[u8]) -> Result<Grant> {
    let HeldShard { shard, count, is_recalled } = decode_postcard(details).map_err(|_| unexpected())?;
    let (shard, is_stopping) = (Some(shard_json(&shard)), Some(is_recalled));
    Ok(Grant { shard, shard_count: count, is_stopping, idempotency_key: None, ..grant })
}

impl SessionRequest {
    /// Fails unless the cluster lets delegated sessions own shards.
    pub(in crate::holding) async fn check_shards(&self) -> Result<()> {
        let checked = delegation::check_shards(&*self.contact().await?.session).await;
        checked.map_err(|error| Problem::from(error).of_read())
    }

    /// Returns the session's shards at `path`, once their version differs from `after` or the wait is over.
    pub(in crate::holding) async fn poll_shards(
        &self,
        path: &str,
        after: Option<&str>,
        wait_ms: Option<u64>,
    ) -> Result<OwnedShards> {
        let shared = &self.caller.shared;
        let contact = self.contact().await?;
        let number = shared.sessions.next_poll.fetch_add(1, Ordering::Relaxed);
        let wait = Duration::from_millis(wait_ms.unwrap_or(0)).min(shared.limits.wait_time);
        let polling = ShardPoll { contact: &contact, path, number, wait };
        let mut is_stopping = shared.is_stopping.subscribe();
        tokio::select! {
            biased;
            shards = polling.run(after) => shards,
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => Err(Problem::stopping()),
            () = contact.is_lost(self.leader_timeout().max(RECONNECTION)) => {
                Err(Problem { code: Code::OutcomeUnknown, ..refusals::unconfirmed() })
            }
        }
    }

    /// Reports that a shard's handler failed, and releases the shard.
    pub(in crate::holding) async fn fail_shard(
        &self,
        path: &str,
        number: u64,
        error: String,
    ) -> Result<(), Rejection> {
        let fail = Call::of(&Fail { claim: REQUEST, error });
        // The release has the same response as the report if the session doesn't hold the shard.
        self.send(path, Action::Extend(kinds::name(Kind::Shard, path, None), number, fail)).await?;
        self.end(Kind::Shard, path, number, &Ending::Release).await
    }

    /// Ends a membership, but reserves its shards for the member's next process.
    pub(in crate::holding) async fn leave_to_restart(&self, path: &str, number: u64) -> Result<()> {
        let (name, call) = (kinds::name(Kind::ShardMember, path, None), Some(leave(Departure::Restart)));
        match self.send(path, Action::End { name, number, how: Ending::Release.code(), call }).await? {
            Answer::Done | Answer::Lost | Answer::Forgotten => Ok(()),
            Answer::StillHeld(newest) => Err(refusals::renumbered(newest, path)),
            Answer::NoSuchGrant => Err(refusals::no_such_grant(number, path)),
            _ => Err(unexpected()),
        }
    }
}

/// One HTTP request that is polling for a member's shards.
struct ShardPoll<'a> {
    contact: &'a Contact<'a>,
    path: &'a str,
    number: u64,
    wait: Duration,
}

/// The state of a member as of one log entry.
struct Look {
    owned: OwnedShards,
    offered: Vec<ShardId>,
    /// How long the session's grants are promised for.
    validity: Duration,
}

impl ShardPoll<'_> {
    async fn run(&self, after: Option<&str>) -> Result<OwnedShards> {
        let Contact { session, session_request, arrived, .. } = self.contact;
        let wakes = Wakes::of_listener(session.clone(), self.number);
        loop {
            let mut look = self.look().await?;
            let mut claimed = Ok(());
            if !look.offered.is_empty() {
                claimed = self.claim(look.offered).await;
                look = self.look().await?;
            }
            let Look { owned, validity, .. } = look;
            if after != Some(&owned.version) || owned.state == MemberState::Left {
                return Ok(owned);
            }
            // A failed claim must not hide a shard that has to stop, so report it only if nothing changed.
            claimed?;
            // A short wait lets us respond without another command, because most of the validity remains.
            let left = (*arrived + self.wait.min(validity / 3)).since(session.now());
            if left.is_zero() {
                return Ok(owned);
            }
            session_request.caller.check_may_wait()?;
            if timeout(left, wakes.next()).await.is_err() {
                return Ok(owned);
            }
        }
    }

    async fn look(&self) -> Result<Look> {
        let poll = Poll { number: self.number, wait_ms: milliseconds(self.wait) };
        let watch = Action::Watch(kinds::name(Kind::ShardMember, self.path, None), poll);
        let Reply { answer, sent, .. } = self.contact.send(self.path, watch).await?;
        let Answer::Watched(renewal, offers) = answer else { return Err(unexpected()) };
        let (state, offered) = match offers.as_deref().map(decode_postcard) {
            None => (MemberState::Left, Vec::new()),
            Some(Ok(Offers { is_active: true, shards })) => (MemberState::Active, shards),
            Some(Ok(Offers { is_active: false, shards })) => (MemberState::Standby, shards),
            Some(Err(_)) => return Err(unexpected()),
        };
        let validity = Duration::from_millis(renewal.valid_ms);
        Ok(Look { owned: self.owned(state, renewal, sent)?, offered, validity })
    }

    fn owned(&self, state: MemberState, renewal: Renewal, sent: LocalTime) -> Result<OwnedShards> {
        let is_shard = |name: &Name| kinds::kind_of(name) == Some(Kind::Shard) && name.path == self.path;
        let held = renewal.grants.iter().filter(|promise| is_shard(&promise.name));
        let shards: Vec<Grant> =
            held.map(|promise| self.contact.grant(Kind::Shard, promise, sent)).collect::<Result<_>>()?;
        let lost = renewal.lost.into_iter().filter(|loss| is_shard(&loss.name)).map(|loss| {
            let cause = if loss.is_revoked { Cause::Revoked } else { Cause::Withdrawn };
            LostGrant {
                grant: loss.number,
                kind: Kind::Shard,
                path: loss.name.path,
                cause,
                idempotency_key: None,
            }
        });
        let lost = Vec::from_iter(lost);
        // A hash of the contents needs no state, and is the same at every gateway.
        let running = Vec::from_iter(shards.iter().map(|shard| (shard.grant, shard.is_stopping)));
        let contents = json!([state, running, lost]);
        let hash = digest(&[contents.to_string().as_bytes()]);
        Ok(OwnedShards { version: format!("{:032x}", u128::from_be_bytes(hash)), state, shards, lost })
    }

    /// Claims shards concurrently. Each claim is a separate command, whose entry provides the fencing token.
    async fn claim(&self, shards: Vec<ShardId>) -> Result<()> {
        let round = random()?;
        let claims = shards.into_iter().enumerate().map(|(position, shard)| {
            let name = kinds::name(Kind::Shard, self.path, Some(format!("{round:x}.{position}")));
            self.send_claim(Request::shard(name, shard))
        });
        join_all(claims).await.into_iter().collect()
    }

    async fn send_claim(&self, Request { mut ask, refusal, .. }: Request) -> Result<()> {
        // A member doesn't choose how many shards it gets, and a shard that it can't claim would have no
        // owner. The limit must therefore leave room for a whole layout.
        let limit = self.contact.session_request.caller.shared.limits.session_grants;
        let limit = limit.saturating_add(MOST_SHARDS as usize);
        ask.max_holdings = limit as u64;
        let claim = Action::Ask(ask.into(), Poll { number: self.number, wait_ms: 0 });
        match self.contact.send(self.path, claim).await?.answer {
            Answer::Granted(..) | Answer::Lost | Answer::Deleted => Ok(()),
            Answer::Refused(reply) => refusal(&reply),
            Answer::NotOpened(reply) => match open_error(reply, Shards::KIND, self.path) {
                // The shards were deleted, which the poll reports as the end of the membership.
                ResourceError::NotConfigured(_) => Ok(()),
                error => Err(error.into()),
            },
            Answer::Full(Shortage::Bytes) => Err(Problem::new(
                Code::Limit,
                "this session's shards no longer fit in a renewal: start more members, or use a shorter path",
            )),
            Answer::Full(_) => Err(refusals::too_many_grants(limit)),
            _ => Err(unexpected()),
        }
    }
}
