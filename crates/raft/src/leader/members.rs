//! The leader's followers as the configuration changes: new members, and removed ones that are still to learn
//! of it (§4.2.2).

use core::time::Duration;

use atomix_protocol::change::ChangeRefused;
use atomix_protocol::{Index, LocalTime, Round, ServerId};

use crate::leader::{Heartbeat, Leader, LeaderContext};
use crate::progress::{Progress, Removal};
use crate::quorum;
use crate::server::Server;

/// Maximum time for which a removed server is informed of its removal, in multiples of the maximum election
/// timeout.
///
/// A server that is down for longer finds out when no member answers it.
const REMOVAL_TIMEOUT: u32 = 10;
/// Number of heartbeats between two Configure messages to a reserve member, which make up for lost ones.
const RESERVE_HEARTBEATS: u32 = 20;

impl Leader {
    /// Keeps the heartbeats of the last `age`, and the one before them.
    fn record_heartbeat(&mut self, heartbeat: Heartbeat, age: Duration) {
        self.recent.push_back(heartbeat);
        while self.recent.get(1).is_some_and(|next| heartbeat.at.since(next.at) >= age) {
            self.recent.pop_front();
        }
    }

    /// Returns where the log ended `age` ago, or soon after the election if that was later.
    fn last_before(&self, age: Duration) -> Index {
        let newest = self.recent.back().map_or(LocalTime::ZERO, |heartbeat| heartbeat.at);
        let before = self.recent.iter().take_while(|heartbeat| newest.since(heartbeat.at) >= age);
        match before.last().or(self.recent.front()) {
            Some(heartbeat) => heartbeat.last,
            // Without a record, no server counts as caught up.
            None => Index(u64::MAX),
        }
    }

    /// Whether a round began less than `age` ago.
    pub(super) fn is_recent(&self, now: LocalTime, round: Round, age: Duration) -> bool {
        let oldest_recent = self.recent.iter().find(|heartbeat| now.since(heartbeat.at) < age);
        oldest_recent.is_some_and(|heartbeat| round >= heartbeat.round)
    }

    /// Refuses a change that makes a server a voter before it has caught up (§4.2.1).
    ///
    /// The server must answer, and must hold the whole log of an election timeout ago. That equals the last
    /// of the rounds of §4.2.1, completed within an election timeout.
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
            // A server that repairs its log would add to the voters without voting. After a pause of this
            // leader or of the link, the last reply may be old, and the server may have lost its log since.
            !progress.repairing && progress.round >= since && self.is_recent(now, progress.round, longest)
        };
        // With slow disks no server holds so much. A server that holds all that is committed delays nothing.
        let keeps_up_with_slow_disks = server.last_write > shortest / 2 && matched >= server.commit_index;
        let holds = matched >= self.last_before(shortest) || keeps_up_with_slow_disks;
        if holds && progress.is_some_and(may_vote) && self.answers(server, now, id) {
            return Ok(());
        }
        Err(ChangeRefused::NotCaughtUp { server: id, behind: server.log.last().index.since(matched) })
    }
}

impl LeaderContext<'_> {
    /// Adds and removes followers after a change of the configuration in use.
    pub(super) fn follow_members(&mut self) {
        let index = self.server.log.configuration().index;
        let last = self.server.log.last().index;
        let holders = quorum::log_holders(self.server.log.configuration());
        for (id, progress) in &mut self.leader.progress {
            if !holders.contains(id) {
                // The server stays a follower until it has learned of its removal.
                progress.removal.get_or_insert(Removal { index, since: self.now, informed_by: None });
            }
        }
        for id in holders.into_iter().filter(|id| *id != self.server.id) {
            let progress = self.leader.progress.entry(id).or_insert_with(|| Progress::new(last, self.now));
            // A server that lost its log by an earlier change may hold one again.
            progress.removal = None;
        }
    }

    /// Records the heartbeat that is about to begin, and drops removed servers that know of their removal.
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
                // The next heartbeat carries that commit index.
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
