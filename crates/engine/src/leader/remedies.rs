//! What a leader does about a divergence, and about a panic in the code of a program's own resource.

use atomix_protocol::codec::Frame;
use atomix_protocol::comparison::Difference;
use atomix_protocol::digest::{DIGESTS, DigestKey, DigestReport, Part, Stop};
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{Index, LinkId, ServerId};
use atomix_raft::{Raft, Refused};

use super::Leader;
use super::divergence::{DivergedFollower, Divergence, Remedy};
use crate::digests::{self, DIGEST_INTERVAL, OwnDigests};
use crate::node::Node;
use crate::output::Notice;

impl Leader {
    /// Takes the hashes of a follower.
    pub(crate) fn on_digest_report(&mut self, id: LinkId, from: ServerId, report: DigestReport) {
        self.divergence.hear(from, id, report);
    }

    /// Compares the hashes of the followers with the own ones, and acts on a difference.
    pub(crate) fn check_divergence(&mut self, node: &mut Node, digests: &mut OwnDigests, can_snapshot: bool) {
        let later = Some(node.now + DIGEST_INTERVAL);
        if digests.wrong {
            digests.next = later;
            return self.leave_to_right_state(node);
        }
        self.compare_releases(node, digests);
        let divergence = self.find_divergence(node, digests);
        if self.divergence.is_undecided() || self.divergence.diverged().next().is_some() {
            digests.next = later;
        }
        // A leader with a wrong state must not spread it.
        let is_leader_wrong =
            matches!(&divergence, Some(Divergence { remedy: Remedy::TransferLeadership(_), .. }));
        if !is_leader_wrong {
            self.replace_diverged(node, can_snapshot);
        }
        if let Some(divergence) = divergence {
            let is_upgrade =
                node.levels.knows_of_upgrade() && self.divergence.is_inherited(&digests.own, &divergence.key);
            let is_done = self.carry_out_remedy(node, divergence, is_upgrade);
            // Further differences may wait behind the first one.
            digests.next = if is_done { Some(node.now) } else { later };
        }
    }

    /// Warns if followers with another program have other results. An operator can then still roll back.
    fn compare_releases(&mut self, node: &mut Node, digests: &OwnDigests) {
        let Some(applied) = node.raft.as_ref().map(Raft::applied_index) else { return };
        for (follower, key) in self.divergence.compare_releases(&digests.own, node.options.program, applied) {
            let path =
                node.machine.traced().and_then(|traced| traced.path_of(key.resource)).unwrap_or_default();
            node.notice(Notice::ReleasesDiffer { path, index: key.index, follower });
        }
    }

    /// Returns the first divergence that the digests so far decide.
    fn find_divergence(&mut self, node: &Node, digests: &OwnDigests) -> Option<Divergence> {
        let raft = node.raft.as_ref()?;
        let program = node.options.program;
        if program == 0 {
            // Without a hash of its program, this server can't tell which followers run the same one.
            return None;
        }
        let voters: Vec<ServerId> = raft.configuration().voters().collect();
        self.divergence.judge(&digests.own, node.now, program, raft.applied_index(), raft.server(), &voters)
    }

    /// Transfers leadership to a server with a right state, because this leader's state is wrong. There may
    /// be none, as in a cluster of one server.
    fn leave_to_right_state(&mut self, node: &mut Node) {
        let Some(raft) = node.raft.as_mut().filter(|raft| raft.is_established()) else { return };
        let voters: Vec<ServerId> = raft.configuration().voters().collect();
        for voter in voters {
            if !self.divergence.has_diverged(voter) && raft.transfer(node.now, Some(voter)).is_ok() {
                node.stats.odd_leaders += 1;
                return;
            }
        }
    }

    /// Returns false if the remedy is not possible now.
    fn carry_out_remedy(&mut self, node: &mut Node, divergence: Divergence, is_upgrade: bool) -> bool {
        let Divergence { key, remedy } = divergence;
        let path = node.machine.traced().and_then(|traced| traced.path_of(key.resource)).unwrap_or_default();
        let DigestKey { index, resource, .. } = key;
        let mut stopped = false;
        let servers = match remedy {
            Remedy::Replace(diverged) => diverged,
            Remedy::TransferLeadership(majority) => {
                let Some(raft) = &mut node.raft else { return false };
                if !majority.into_iter().any(|server| raft.transfer(node.now, Some(server)).is_ok()) {
                    // None of them can take over now.
                    return false;
                }
                node.stats.odd_leaders += 1;
                vec![raft.server()]
            }
            Remedy::Stop(diverged) => {
                let stop =
                    Stop { resource, since: None, reason: reason(key, is_upgrade), decided_in: self.term };
                // If the entry can't be logged now, the leader acts on the next difference.
                stopped =
                    may_log_stops(node) && self.propose_in_term(node, &SessionEntry::Stop(stop)).is_ok();
                node.stats.stopped_for_differences += u64::from(stopped);
                diverged
            }
        };
        for &member in &servers {
            let found =
                Difference { member, path: path.clone(), has_majority: !stopped, ..Difference::default() };
            node.differences.record(node.now, found);
        }
        node.notice(Notice::Differs { path, index, servers, stopped, is_upgrade });
        true
    }

    /// Has the state of a follower replaced. One at a time, because a follower that waits for a state commits
    /// nothing.
    fn replace_diverged(&self, node: &mut Node, can_snapshot: bool) {
        let reached = |diverged: &DivergedFollower| digests::link_to(node, diverged.server).is_some();
        let Some(diverged) = self.divergence.diverged().find(reached) else { return };
        // The follower commits nothing from then on, and its memory may fill up. So the leader must be able
        // to take a snapshot first. It must also have committed the entries of earlier terms, since that may
        // need this follower.
        let is_able = |raft: &Raft| raft.may_take_snapshot() && raft.is_established();
        let begins = can_snapshot && node.raft.as_ref().is_some_and(is_able);
        // A follower that waits already must hear the request again, or it stops waiting.
        let is_waiting = diverged.behind.is_some();
        if (begins || is_waiting)
            && let Some(&link) = node.peers.outgoing.get(&diverged.server)
        {
            node.send(link, &Frame::Replace);
        }
        let (Some(raft), Some(behind)) = (&mut node.raft, diverged.behind) else { return };
        if raft.snapshot_index() > behind {
            if raft.replace_state(node.now, diverged.server) {
                node.stats.states_replaced += 1;
            }
        } else if raft.last().index <= behind {
            // The follower needs the state after a later entry. If the leader can't log one now, it tries
            // again.
            let _ = self.propose_in_term(node, &SessionEntry::Time);
        }
    }

    /// Returns whether a snapshot is due because a follower needs this leader's state.
    pub(crate) fn needs_snapshot_to_replace(&self, newest: Index, applied: Index) -> bool {
        let mut behind = self.divergence.diverged().filter_map(|diverged| diverged.behind);
        behind.any(|behind| newest <= behind && behind < applied)
    }

    /// Logs that resources have stopped, because their code has panicked.
    pub(super) fn log_stops(&mut self, node: &mut Node) -> Result<(), Refused> {
        if !may_log_stops(node) {
            return Ok(());
        }
        let stops = node.machine.traced().map(|traced| traced.unlogged_stops()).unwrap_or_default();
        for stop in stops {
            let resource = stop.resource;
            let since = stop.since;
            if self.housekeeping.stops.contains(&(resource, since)) {
                continue;
            }
            let path = node.machine.traced().and_then(|traced| traced.path_of(resource)).unwrap_or_default();
            let reason = stop.reason.clone();
            self.propose_in_term(node, &SessionEntry::Stop(Stop { decided_in: self.term, ..stop }))?;
            self.housekeeping.stops.insert((resource, since));
            node.notice(Notice::Stopped { path, reason });
        }
        Ok(())
    }
}

/// Returns whether all connected servers know the entry that stops a resource.
fn may_log_stops(node: &Node) -> bool {
    node.table.levels().of(DIGESTS) != 0 && !node.levels.is_missing(DIGESTS)
}

/// Returns the text that clients of a stopped resource receive.
fn reason(DigestKey { index, part, .. }: DigestKey, is_upgrade: bool) -> String {
    let what = match part {
        Part::Effects => "replies, events or timers",
        Part::State => "state",
    };
    if is_upgrade {
        return format!(
            "the resource has stopped: servers have different copies of it since an upgrade: its {what} \
             differed at entry {index}. The new release has probably changed what an existing operation \
             does, and each server has switched at another entry. Put the change behind `cx.revision()`, \
             raise `revision`, start all servers with that release, and run `atomix resume`"
        );
    }
    format!(
        "the resource has stopped: servers have different copies of it: its {what} differed at entry \
         {index}. Its code must depend on nothing but its state and its arguments, not on the order of a \
         HashMap, a clock or a random number"
    )
}
