//! [`Invariant::SlowDiskProgress`]: the cluster keeps committing entries while its disks are slow, or while a
//! minority of them hang.
//!
//! Other faults could stall the cluster too, so this check injects its disk faults after all the others have
//! stopped. They remain in effect until the check is complete.

use std::cell::Cell;

use atomix_protocol::{EntryKind, Index};
use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::{Class, DiskFault};
use crate::sim::nodes::server::Server;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Random, mix};
use crate::sim::run::settings::{SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::Actor;
use crate::sim::trace::wording::{list, span};

/// Duration of a fault that only the end of the check ends.
const UNTIL_CHECKED: Time = 1_000_000 * SECOND;
/// Limit on the syncs for one commit. It covers some elections that have no winner.
const SYNCS: u64 = 100;
/// Limit on the syncs for each entry that a follower lacks. With the smallest settings, each entry has a
/// write, a segment, a snapshot and a compaction of its own.
const SYNCS_PER_ENTRY: u64 = 4;

impl World {
    /// Runs the checks for the lasting faults of disks that this run has. Returns with a sound cluster.
    pub(crate) fn expect_progress_with_bad_disks(&mut self, visitor: usize) -> Check {
        for class in [Class::LastingSlowDisks, Class::LastingHungDisks] {
            if !self.faults.has(class) {
                continue;
            }
            let mut random = Random::of(mix(self.seed, class.key()));
            if class == Class::LastingSlowDisks {
                self.expect_slow_progress(visitor, &mut random)?;
            } else {
                self.expect_progress_beside_hung_disks(visitor, &mut random)?;
            }
            self.end_all()?;
            self.expect_leader("after the disks have recovered")?;
            self.expect_progress(visitor)?;
            self.expect_repairs()?;
        }
        Ok(())
    }

    /// All disks are slow, or some. The cluster commits, also after the loss of its leader.
    fn expect_slow_progress(&mut self, visitor: usize, random: &mut Random) -> Check {
        let all = random.chance(0.6);
        let slow: Vec<Node> = (0..self.servers.len()).filter(|_| all || random.chance(0.5)).collect();
        let sync = self.throttle(Class::LastingSlowDisks, &slow, random);
        self.expect_commit(visitor, sync, "while disks are slow")?;
        let before = self.hand_overs_for_disks();
        for _ in 0..2 {
            self.expect_commit(visitor, sync, "while disks are slow")?;
        }
        let stays = !all || self.hand_overs_for_disks() == before;
        check!(
            Invariant::SlowDiskProgress,
            stays,
            "a leader gives up, although no disk is better than its own"
        )?;

        let Some(leader) = self.leader().filter(|leader| self.others_decide(&[*leader])) else {
            return Ok(());
        };
        self.coverage.count(Situation::LeaderLostOnSlowDisks, 1);
        self.crash(leader, CrashKind::Process, random.chance(0.5), random);
        self.faults.left_out.insert(leader);
        (0..2)
            .try_for_each(|_| self.expect_commit(visitor, sync, "on slow disks after the loss of the leader"))
    }

    /// The disks of a minority hang, and the others may be slow. A server with a working disk leads.
    fn expect_progress_beside_hung_disks(&mut self, visitor: usize, random: &mut Random) -> Check {
        let mut hung = self.servers_that(|server| server.raft().is_some());
        random.shuffle(&mut hung);
        if random.chance(0.7) {
            hung.sort_by_key(|server| Some(*server) != self.leader());
        }
        hung.truncate(random.range(1, 3) as usize);
        while !hung.is_empty() && !self.others_decide(&hung) {
            hung.pop();
        }
        if hung.is_empty() {
            return Ok(());
        }
        let names = list(hung.iter().map(|server| Actor::Server(*server)));
        self.trace.change(self.now, || format!("end phase: the disks of {names} hang"));
        self.coverage.fault(Class::LastingHungDisks);
        for server in &hung {
            self.hinder_disk(Class::LastingHungDisks, *server, DiskFault::Hang, UNTIL_CHECKED);
        }
        let others: Vec<Node> = (0..self.servers.len()).filter(|server| !hung.contains(server)).collect();
        let sync =
            if random.chance(0.3) { self.throttle(Class::LastingHungDisks, &others, random) } else { 0 };
        self.expect_commit(visitor, sync, "while a minority of the disks hangs")?;
        let is_led = |world: &World| others.iter().any(|server| world.servers[*server].is_established());
        let problem = "no server with a working disk leads";
        self.expect(Invariant::SlowDiskProgress, self.slow_deadline(sync), problem, is_led)?;
        self.expect_commit(visitor, sync, "while a minority of the disks hangs")
    }

    /// Makes the disks of these servers slow. Returns the time of one sync.
    fn throttle(&mut self, class: Class, servers: &[Node], random: &mut Random) -> Time {
        let election = self.settings.longest_election();
        let sync = random.scale(election / 3, 4 * election);
        let names = list(servers.iter().map(|server| Actor::Server(*server)));
        self.trace.change(self.now, || format!("end phase: each sync of {names} takes {:?}", span(sync)));
        self.coverage.faults_of(class, u64::from(!servers.is_empty()));
        for server in servers {
            self.hinder_disk(class, *server, DiskFault::Throttle { sync }, UNTIL_CHECKED);
        }
        sync
    }

    /// Whether the cluster can elect a leader and commit without these servers.
    pub(crate) fn others_decide(&self, without: &[Node]) -> bool {
        self.decides(
            &self.servers_that(|server| server.raft().is_some() && !without.contains(&server.number)),
        )
    }

    /// The cluster commits one more entry of a client.
    fn expect_commit(&mut self, visitor: usize, sync: Time, when: &str) -> Check {
        if self.profile == Profile::Full {
            // All other clients may be waiting. A new one needs an entry for its session.
            self.stop_client(visitor);
            self.start_client(visitor)?;
        }
        // Thousands of entries may be in progress, and the condition runs after each event. So it sees each entry once.
        let seen = Cell::new(self.history.ledger.last());
        // The disks may have taken the entries in progress before the fault began.
        let under_way = self.leader().and_then(|leader| self.servers[leader].raft()).map(Raft::last);
        let has_committed = |world: &World| {
            let ledger = &world.history.ledger;
            let mut new = (seen.get().0 + 1..=ledger.last().0).filter_map(|index| ledger.at(Index(index)));
            let is_found =
                new.any(|new| new.entry.kind == EntryKind::Session && Some(new.entry.id) > under_way);
            if !is_found {
                seen.set(ledger.last());
            }
            is_found
        };
        let problem = format!("nothing commits {when}");
        self.expect(Invariant::SlowDiskProgress, self.slow_deadline(sync), &problem, has_committed)
    }

    /// Time limit for a commit. A follower that is behind must catch up first.
    fn slow_deadline(&self, sync: Time) -> Time {
        self.progress_deadline() + self.catch_up_time() + (SYNCS + SYNCS_PER_ENTRY * self.backlog()) * sync
    }

    /// Number of times that the running servers gave up their leadership because of their disks.
    fn hand_overs_for_disks(&self) -> u64 {
        let stats = self.servers.iter().filter_map(Server::raft).map(Raft::stats);
        stats.map(|stats| stats.stalled_hand_over + stats.stalled_step_down).sum()
    }
}
