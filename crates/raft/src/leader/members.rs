//! How a leader tracks its followers across membership changes. It checks that a learner has caught up before
//! promoting it, and keeps replicating to a removed server until that server learns of its removal (§4.2.2).

use core::time::Duration;

use atomix_protocol::change::ChangeRefused;
use atomix_protocol::{Index, LocalTime, Round, ServerId};

use crate::leader::{Heartbeat, Leader, LeaderContext};
use crate::progress::{Progress, Removal};
use crate::quorum;
use crate::server::Server;

/// How long the leader keeps trying to notify a removed server, as a multiple of the maximum election
/// timeout.
///
/// A server that is down for longer learns of its removal when the members reject its handshake.
const REMOVAL_TIMEOUT: u32 = 10;
/// The number of heartbeats after which `Configure` is resent to reserve members, in case it was lost.
const RESERVE_HEARTBEATS: u32 = 20;

impl Leader {
    /// Records a heartbeat. Discards the heartbeats that are at least `age` old, except for the newest of
    /// them.
    fn record_heartbeat(&mut self, heartbeat: Heartbeat, age: Duration) {
        self.recent.push_back(heartbeat);
        while self.recent.get(1).is_some_and(|next| heartbeat.at.since(next.at) >= age) {
            self.recent.pop_front();
        }
    }

    /// Returns the index at which the log ended at least `age` before the latest heartbeat. If this server
    /// wasn't the leader yet at that time, returns the index of its no-op entry.
    fn last_before(&self, age: Duration) -> Index {
        let newest = self.recent.back().map_or(LocalTime::ZERO, |heartbeat| heartbeat.at);
        let before = self.recent.iter().take_while(|heartbeat| newest.since(heartbeat.at) >= age);
        match before.last().or(self.recent.front()) {
            Some(heartbeat) => heartbeat.last,
            // No heartbeat was recorded yet, so return an index that no server can have reached.
            None => Index(u64::MAX),
        }
    }

    /// Whether `round` is known to have started less than `age` ago, judging by the recorded heartbeats.
    pub(super) fn is_recent(&self, now: LocalTime, round: Round, age: Duration) -> bool {
        let oldest_recent = self.recent.iter().find(|heartbeat| now.since(heartbeat.at) < age);
        oldest_recent.is_some_and(|heartbeat| round >= heartbeat.round)
    }

    /// Checks that server `id` has caught up enough to become a voter (§4.2.1).
    ///
    /// The server must be responding, and must have every entry that the leader had one minimum election
    /// timeout ago. This corresponds to finishing the last catch-up round of §4.2.1 within an election
    /// timeout.
    pub(crate) fn check_caught_up(
        &self,
        server: &Server,
        now: LocalTime,
        id: ServerId,
        since: Round,
    ) -> Result<(), ChangeRefused> {
        let progress = self.progress.get(&id);
        let matched = progress.map_or(Index::ZERO, |progress| progress.match_index());
        let (shortest, longest) = server.config.election_timeout;
        let may_vote = |progress: &Progress| {
            // Don't promote a server that is repairing its log, because it would count toward the size of the
            // quorum but wouldn't vote. Also require a recent response, because the server may have lost its
            // log while this leader was paused or the connection was stalled.
            !progress.repairing && progress.round >= since && self.is_recent(now, progress.round, longest)
        };
        // A server normally has to be within one minimum election timeout of the leader's log, which is
        // impossible if the disks are slow. In that case, it is enough to have all committed entries, because
        // such a server doesn't delay commits.
        let keeps_up_with_slow_disks = server.last_write > shortest / 2 && matched >= server.commit_index;
        let holds = matched >= self.last_before(shortest) || keeps_up_with_slow_disks;
        if holds && progress.is_some_and(may_vote) && self.answers(server, now, id) {
            return Ok(());
        }
        Err(ChangeRefused::NotCaughtUp { server: id, behind: server.log.last().index.since(matched) })
    }
}

impl LeaderContext<'_> {
    /// Updates the set of followers after the active configuration changed.
    pub(super) fn follow_members(&mut self) {
        let index = self.server.log.configuration().index;
        let last = self.server.log.last().index;
        let holders = quorum::log_holders(self.server.log.configuration());
        for (id, progress) in &mut self.leader.progress {
            if !holders.contains(id) {
                // Keep replicating to the server until it learns of its removal.
                progress.removal.get_or_insert(Removal { index, since: self.now, informed_by: None });
            }
        }
        for id in holders.into_iter().filter(|id| *id != self.server.id) {
            let progress = self.leader.progress.entry(id).or_insert_with(|| Progress::new(last, self.now));
            // An earlier change may have demoted server `id` to a reserve member. It needs the log again now,
            // so cancel its removal.
            progress.removal = None;
        }
    }

    /// Does the membership bookkeeping for a heartbeat.
    ///
    /// This records the heartbeat, stops replicating to removed servers that know of their removal or have
    /// timed out, and periodically resends the configuration to reserve members.
    pub(super) fn update_members(&mut self) {
        let last = self.server.log.last().index;
        let commit = self.server.commit_index;
        let longest = self.server.config.election_timeout.1;
        let next = self.leader.reads.round.next();
        self.leader.record_heartbeat(Heartbeat { at: self.now, last, round: next }, longest);
        self.leader.progress.retain(|_, progress| {
            let matched = progress.match_index();
            let answered = progress.round;
            let Some(removal) = &mut progress.removal else { return true };
            let holds_committed_removal = matched >= removal.index && commit >= removal.index;
            if removal.informed_by.is_none() && holds_committed_removal {
                // The upcoming heartbeat tells the server that its removal is committed.
                removal.informed_by = Some(next);
            }
            let knows = removal.informed_by.is_some_and(|round| answered >= round);
            let is_given_up = self.now.since(removal.since) >= longest * REMOVAL_TIMEOUT;
            !knows && !is_given_up
        });
        let due = self.leader.heartbeats.is_multiple_of(RESERVE_HEARTBEATS);
        self.leader.heartbeats = self.leader.heartbeats.wrapping_add(1);
        if due {
            self.server.configure_reserves();
        }
        self.compact_log();
    }
}
