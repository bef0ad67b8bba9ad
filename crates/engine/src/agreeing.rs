//! Comparing the copies of a program's own resources: followers send hashes to the leader, and the leader acts on differences.

use core::time::Duration;

use atomix_protocol::codec::Frame;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::trace::{AGREEMENT, Part, Stop, TraceKey, TraceReport};
use atomix_protocol::{Index, LinkId, LocalTime, ServerId};
use atomix_raft::{Raft, Refused};

use crate::agreement::{Diverged, Remedy, Verdict};
use crate::engine::Engine;
use crate::output::Notice;

/// Time between two reports of a follower, and between two comparisons of a leader.
const EVERY: Duration = Duration::from_millis(100);
/// How long a follower waits for a state without a further request of the leader to take it.
const WAIT: Duration = Duration::from_secs(2);

impl Engine {
    /// Collects the hashes that the state machine has made.
    pub(crate) fn collect_traces(&mut self, now: LocalTime) {
        if self.table.levels().of(AGREEMENT) == 0 {
            return;
        }
        let (Some(raft), Some(traced)) = (&self.raft, self.machine.traced()) else { return };
        let (made, more) = traced.take_traces(raft.cluster_time(now));
        if traced.is_wrong() && !self.agreement.wrong {
            self.agreement.wrong = true;
            self.agreement.next = Some(now);
        }
        if more || !made.is_empty() {
            self.agreement.next.get_or_insert(now + EVERY);
        }
        self.agreement.note(made);
    }

    /// Sends hashes to the leader, or compares those of the followers, if that is due.
    pub(crate) fn agree(&mut self, now: LocalTime) {
        let is_due = self.agreement.next.take_if(|at| *at <= now).is_some();
        if !is_due || self.table.levels().of(AGREEMENT) == 0 {
            return;
        }
        self.collect_traces(now);
        if self.leader.is_none() {
            self.send_traces(now);
        } else if self.agreement.wrong {
            self.leave_to_right_state(now);
            self.agreement.next = Some(now + EVERY);
        } else {
            let verdict = self.judge_copies(now);
            let hands_over = matches!(&verdict, Some(Verdict { remedy: Remedy::HandOver(_), .. }));
            if !hands_over {
                self.replace_diverged(now);
            }
            if let Some(verdict) = verdict {
                self.carry_out_verdict(now, verdict);
            }
        }
    }

    /// Transfers leadership to a server with a right state, because this leader's state is wrong. There may be none, as in a
    /// cluster of one server.
    fn leave_to_right_state(&mut self, now: LocalTime) {
        let Some(raft) = self.raft.as_mut().filter(|raft| raft.is_established()) else { return };
        let voters: Vec<ServerId> = raft.configuration().voters().collect();
        let mut others = voters.into_iter().filter(|voter| !self.agreement.has_diverged(*voter));
        let handed_over = others.any(|voter| raft.transfer(now, Some(voter)).is_ok());
        self.stats.odd_leaders += u64::from(handed_over);
    }

    fn send_traces(&mut self, now: LocalTime) {
        let Some(raft) = &mut self.raft else { return };
        if self.agreement.waits_until.take_if(|until| *until <= now).is_some() {
            raft.await_state(false);
        }
        let waits = raft.awaits_state();
        // A leader with an earlier version would close the link.
        let leader = raft.leader().filter(|leader| self.levels.knows(*leader, AGREEMENT));
        let link = leader.and_then(|leader| self.peers.outgoing.get(&leader)).copied();
        if link.is_none() || waits || self.agreement.wrong {
            self.agreement.next = Some(now + EVERY);
        }
        if let Some(link) = link {
            let (term, through) = (raft.term(), raft.applied_index());
            let report = self.agreement.report(self.options.program, through, waits, (term, link));
            self.send(link, &Frame::Traces(report));
        }
    }

    /// Logs that resources have stopped, because their code has panicked.
    pub(crate) fn log_stops(&mut self, now: LocalTime) -> Result<(), Refused> {
        if !self.may_log_stops() {
            return Ok(());
        }
        let stops = self.machine.traced().map(|traced| traced.unlogged_stops()).unwrap_or_default();
        for stop in stops {
            let (resource, since) = (stop.resource, stop.since);
            if self.agreement.logged.contains(&(resource, since)) {
                continue;
            }
            let path = self.machine.traced().and_then(|traced| traced.path_of(resource)).unwrap_or_default();
            let reason = stop.reason.clone();
            self.propose_in_term(now, |decided_in| SessionEntry::Stop(Stop { decided_in, ..stop }))?;
            self.agreement.logged.insert((resource, since));
            self.notice(Notice::Stopped { path, reason });
        }
        Ok(())
    }

    /// Returns whether all connected servers know the entry that stops a resource.
    fn may_log_stops(&self) -> bool {
        self.table.levels().of(AGREEMENT) != 0 && !self.levels.is_missing(AGREEMENT)
    }

    /// Takes the hashes of a follower.
    pub(crate) fn on_traces(&mut self, now: LocalTime, id: LinkId, from: ServerId, report: TraceReport) {
        if self.leader.is_some() {
            self.agreement.hear(from, id, report);
            self.agreement.next.get_or_insert(now + EVERY);
        }
    }

    /// The leader has found that this server's state differs from that of the others. This server takes the leader's state.
    pub(crate) fn on_replace(&mut self, now: LocalTime, from: ServerId) {
        let Some(raft) = self.raft.as_mut().filter(|raft| raft.leader() == Some(from)) else { return };
        if !raft.awaits_state() {
            raft.await_state(true);
            self.agreement.next = Some(now);
            self.notice(Notice::Odd);
        }
        self.agreement.waits_until = Some(now + WAIT);
    }

    fn judge_copies(&mut self, now: LocalTime) -> Option<Verdict> {
        let raft = self.raft.as_ref().filter(|_| self.options.program != 0)?;
        let voters: Vec<ServerId> = raft.configuration().voters().collect();
        let applied = raft.applied_index();
        let verdict = self.agreement.judge(now, self.options.program, applied, raft.server(), &voters);
        if self.agreement.is_undecided() {
            self.agreement.next = Some(now + EVERY);
        }
        verdict
    }

    fn carry_out_verdict(&mut self, now: LocalTime, Verdict { key, remedy }: Verdict) {
        let path = self.machine.traced().and_then(|traced| traced.path_of(key.resource)).unwrap_or_default();
        let (TraceKey { index, resource, .. }, mut stopped) = (key, false);
        let servers = match remedy {
            Remedy::Replace(diverged) => diverged,
            Remedy::HandOver(majority) => {
                let Some(raft) = &mut self.raft else { return };
                if !majority.into_iter().any(|server| raft.transfer(now, Some(server)).is_ok()) {
                    // None of them can take over now.
                    self.agreement.next = Some(now + EVERY);
                    return;
                }
                self.stats.odd_leaders += 1;
                vec![raft.server()]
            }
            Remedy::Stop(diverged) => {
                let stop = |decided_in| Stop { resource, since: None, reason: reason(key), decided_in };
                // If the entry can't be logged now, the leader acts on the next difference.
                stopped = self.may_log_stops()
                    && self.propose_in_term(now, |term| SessionEntry::Stop(stop(term))).is_ok();
                self.stats.stopped_for_differences += u64::from(stopped);
                diverged
            }
        };
        self.agreement.next = Some(now);
        self.notice(Notice::Differs { path, index, servers, stopped });
    }

    /// Has the state of a follower replaced. One at a time, because a follower that waits for a state commits nothing.
    fn replace_diverged(&mut self, now: LocalTime) {
        if self.agreement.diverged().next().is_some() {
            self.agreement.next = Some(now + EVERY);
        }
        let reached = |Diverged { server, .. }: &Diverged| {
            self.peers.outgoing.contains_key(server) && self.levels.knows(*server, AGREEMENT)
        };
        let Some(diverged) = self.agreement.diverged().find(reached) else { return };
        // The follower commits nothing from then on, and its memory may fill up. So the leader must be able to take a snapshot
        // first. It must also have committed the entries of earlier terms, since that may need this follower.
        let is_able = |raft: &Raft| raft.may_take_snapshot() && raft.is_established();
        let begins = self.can_be_written() && self.raft.as_ref().is_some_and(is_able);
        if let Some(link) =
            self.peers.outgoing.get(&diverged.server).copied().filter(|_| begins || diverged.behind.is_some())
        {
            self.send(link, &Frame::Replace);
        }
        let (Some(raft), Some(behind)) = (&mut self.raft, diverged.behind) else { return };
        if raft.snapshot_index() > behind {
            self.stats.states_replaced += u64::from(raft.replace_state(now, diverged.server));
        } else if raft.last().index <= behind {
            // The follower needs the state after a later entry. If the leader can't log one now, it tries again.
            let _ = self.propose_in_term(now, |_| SessionEntry::Time);
        }
    }

    /// Returns whether a snapshot is due because a follower needs this leader's state.
    pub(crate) fn needs_snapshot_to_replace(&self, newest: Index, applied: Index) -> bool {
        let mut behind = self.agreement.diverged().filter_map(|diverged| diverged.behind);
        behind.any(|behind| newest <= behind && behind < applied)
    }
}

/// Returns the text that clients of a stopped resource receive.
fn reason(TraceKey { index, part, .. }: TraceKey) -> String {
    let what = match part {
        Part::Effects => "replies, events or timers",
        Part::State => "state",
    };
    format!(
        "the resource has stopped: servers have different copies of it: its {what} differed at entry {index}. Its code must depend on nothing but its state and its \
         arguments, not on the order of a HashMap, a clock or a random number"
    )
}
