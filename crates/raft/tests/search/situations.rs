//! The prepared clusters from which the search starts, and what happens to each of them next.

use std::time::Duration;

use atomix_protocol::{Index, ServerId};
use atomix_raft::{Config, Input};

use super::deviation::Deviation::{self, Close, Heal, Restart, Snapshot};
use super::deviation::Extra;
use crate::support::{Cluster, Settings, Step, members};
use Action::*;

/// Something that clients, operators or the passage of time do to the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Sends a command to every server that believes that it leads.
    Propose,
    /// Sends a linearizable read to every server that believes that it leads.
    Read,
    /// Asks the leader for a membership change, in the notation of [`members::parse`].
    Change(&'static str),
    /// Asks the leader to transfer leadership to this server.
    Transfer(u64),
    /// Lets this many milliseconds pass.
    Wait(u64),
    /// Causes a fault in every execution. It doesn't count as a deviation.
    Force(Deviation),
}

pub(super) struct Situation {
    pub(super) name: &'static str,
    voters: u64,
    learners: u64,
    /// Clock speeds in percent. If there are any, leaders use leases.
    rates: &'static [u64],
    /// Changes the limits of all servers.
    tune: fn(&mut Config),
    pub(super) extra: Extra,
    /// Takes the cluster to the start of the search. Before this, server 1 leads and has committed its no-op.
    prepare: fn(&mut Cluster),
    pub(super) script: &'static [Action],
    /// Parts of lines that the trace must contain in this order if nothing deviates. They fail the test if a change
    /// to the product makes the script miss the events that it was written for.
    pub(super) shows: &'static [&'static str],
}

impl Situation {
    /// Returns the number of deviations that the full search tries. Each additional one multiplies the number of
    /// executions by about a hundred, and larger clusters have more executions to begin with.
    pub(super) fn full_depth(&self) -> usize {
        if self.cluster(false).all().len() <= 3 { 3 } else { 2 }
    }

    /// Returns the cluster as it is at the start of the script.
    pub(super) fn cluster(&self, is_traced: bool) -> Cluster {
        let Situation { voters, learners, rates, .. } = *self;
        let mut config = Config {
            // This is the longest interval that is allowed, so that waiting takes few steps.
            heartbeat: Duration::from_millis(150),
            promise: Duration::from_millis(if rates.is_empty() { 0 } else { 300 }),
            drift_ppm: 200_000,
            log_tail_bytes: 0,
            ..Config::default()
        };
        (self.tune)(&mut config);
        let settings =
            Settings { voters, learners, rates, config, is_quiet: !is_traced, ..Settings::default() };
        let mut cluster = Cluster::new(settings);
        elect(&mut cluster, 1);
        (self.prepare)(&mut cluster);
        cluster.take_log();
        cluster
    }
}

const THREE_VOTERS: Situation = Situation {
    name: "",
    voters: 3,
    learners: 0,
    rates: &[],
    tune: |_| {},
    extra: Extra::None,
    prepare: |_| {},
    script: &[],
    shows: &[],
};

/// Server 2 has lost a committed entry that server 3 never had. Before it is repaired, server 3 is removed.
pub(super) const REPAIR_DURING_REMOVAL: Situation = Situation {
    name: "REPAIR_DURING_REMOVAL",
    extra: Extra::Damage,
    prepare: |cluster| {
        cluster.propose(1, "first").unwrap();
        cluster.drop_link(1, 3);
        cluster.run_until_idle();
        cluster.stop(2);
        assert!(cluster.server_mut(2).damage(Index(1)));
        cluster.start(2);
        cluster.run_until_idle();
    },
    script: &[Change("remove 3"), Wait(150)],
    shows: &["1 writes 3@1", "2 writes 2@1", "1 follows configuration 4"],
    ..THREE_VOTERS
};

/// As before, but two learners replace server 3 and the leader.
pub(super) const REPAIR_DURING_REPLACEMENT: Situation = Situation {
    name: "REPAIR_DURING_REPLACEMENT",
    learners: 2,
    script: &[Change("make 4 voter, make 5 voter, remove 1, remove 3"), Wait(150)],
    shows: &["1 follows configuration 4", "is leader in term 2", "2 commits 1@1 2@1"],
    ..REPAIR_DURING_REMOVAL
};

/// Server 1 was deposed with an uncommitted change at the end of its log. It has since become a reserve member,
/// which it learns from a Configure message. It then becomes a learner again.
pub(super) const RESERVE_WITH_STALE_LOG: Situation = Situation {
    name: "RESERVE_WITH_STALE_LOG",
    prepare: |cluster| {
        cluster.isolate(1);
        for command in ["first", "second", "third"] {
            cluster.propose(1, command).unwrap();
        }
        change(cluster, 1, "remove 3");
        elect(cluster, 2);
        change(cluster, 2, "make 1 reserve");
        // Server 2 would still send entries to server 1 for a while, but its successor doesn't.
        cluster.transfer(2, Some(3)).unwrap();
        cluster.run_until_idle();
        cluster.end_faults();
    },
    script: &[Change("make 1 learner"), Wait(150)],
    shows: &["1 follows configuration 4", "end at 1@1", "1 follows configuration 6"],
    ..THREE_VOTERS
};

/// Server 3 has just become a reserve member, and is made a learner again while it still receives entries.
pub(super) const RESERVE_RETURNS: Situation = Situation {
    name: "RESERVE_RETURNS",
    prepare: |cluster| change(cluster, 1, "make 3 reserve"),
    script: &[Change("make 3 learner"), Wait(150)],
    shows: &["3 writes 4@1", "3 follows configuration 4"],
    ..THREE_VOTERS
};

/// Server 3 misses its own demotion, learns of it from a snapshot, and is promoted again.
pub(super) const CONFIGURATION_IN_SNAPSHOT: Situation = Situation {
    name: "CONFIGURATION_IN_SNAPSHOT",
    prepare: |cluster| {
        cluster.isolate(3);
        change(cluster, 1, "make 3 learner");
        cluster.compact(1);
        cluster.end_faults();
    },
    script: &[Change("make 3 voter"), Wait(150)],
    shows: &["3 installs snapshot 3@1", "3 follows configuration 5"],
    ..THREE_VOTERS
};

/// Server 4 joins with a configuration that its empty log doesn't contain yet, and is promoted.
pub(super) const JOINING_SERVER: Situation = Situation {
    name: "JOINING_SERVER",
    prepare: |cluster| {
        cluster.cut(1, 4);
        change(cluster, 1, "add learner");
        cluster.join(4, 1);
        cluster.end_faults();
    },
    script: &[Change("make 4 voter")],
    shows: &["4 writes term 1", "1 follows configuration 4"],
    ..THREE_VOTERS
};

/// Server 1 was cut off while it was promoting server 4, so no other server has that change. Server 2 campaigns.
pub(super) const ABANDONED_PROMOTION: Situation = Situation {
    name: "ABANDONED_PROMOTION",
    learners: 1,
    prepare: |cluster| {
        cluster.isolate(1);
        change(cluster, 1, "make 4 voter");
        cluster.campaign(2);
    },
    script: &[Force(Heal), Propose],
    shows: &["2 is leader in term 2", "end at 1@1"],
    ..THREE_VOTERS
};

/// A leader with a slow clock transfers leadership while it holds a lease. The wait is long enough for the transfer
/// to fail and for the lease to be renewed, in case the successor doesn't respond.
pub(super) const LEASE_DURING_TRANSFER: Situation = Situation {
    name: "LEASE_DURING_TRANSFER",
    rates: &[80, 120, 120],
    script: &[Transfer(2), Read, Wait(800), Read],
    shows: &["TimeoutNow", "2 is leader in term 2", "by lease"],
    ..THREE_VOTERS
};

/// The leader's `TimeoutNow` is delayed until the transfer has failed and server 3 has made a new promise.
pub(super) const LEASE_AFTER_FAILED_TRANSFER: Situation = Situation {
    name: "LEASE_AFTER_FAILED_TRANSFER",
    prepare: |cluster| {
        cluster.hold(1, 2);
        cluster.transfer(1, Some(2)).unwrap();
        wait(cluster, 1_000);
    },
    script: &[Read, Force(Heal), Read],
    shows: &["by lease", "2 is candidate in term 2"],
    ..LEASE_DURING_TRANSFER
};

/// The leader's lease depends on server 2 alone, which restarts and forgets what it promised.
pub(super) const LEASE_DURING_RESTART: Situation = Situation {
    name: "LEASE_DURING_RESTART",
    script: &[Force(Close(1, 3)), Wait(200), Force(Restart(2, 0)), Read, Wait(400), Read],
    shows: &["Restart(2, 0)", "by lease", "3 is pre-candidate", "by lease"],
    ..LEASE_DURING_TRANSFER
};

/// A follower's connection to the leader closes, which makes it campaign as early as its promise allows.
pub(super) const LEASE_WITH_CLOSED_CONNECTION: Situation = Situation {
    name: "LEASE_WITH_CLOSED_CONNECTION",
    script: &[Propose, Force(Close(1, 2)), Read, Wait(600), Read],
    shows: &["by lease", "2 is pre-candidate", "by lease"],
    ..LEASE_DURING_TRANSFER
};

/// Servers 1 and 2 each led a term and wrote a different entry at index 2, and either entry can still be committed.
/// Server 1 campaigns while server 2 is cut off. Server 2 then returns, still believing that it leads.
pub(super) const SEAL_WITH_RIVAL_LOGS: Situation = Situation {
    name: "SEAL_WITH_RIVAL_LOGS",
    tune: |config| config.append_bytes = 1,
    extra: Extra::Snapshots,
    prepare: |cluster| {
        write_rival_entries(cluster);
        cluster.campaign(1);
    },
    script: &[Force(Snapshot(1)), Force(Heal)],
    shows: &["1 is leader in term 3", "1 commits 2@1", "2 installs snapshot"],
    ..THREE_VOTERS
};

/// With the same rival entries, learner 4 applies the one from term 1 after it is committed in term 3. The learner
/// takes a snapshot and restarts before it has stored that term, so it can't tell that server 2 was deposed.
pub(super) const SEAL_AFTER_FORGOTTEN_TERM: Situation = Situation {
    name: "SEAL_AFTER_FORGOTTEN_TERM",
    learners: 1,
    // A follower with an incomplete write accepts no more entries.
    tune: |config| config.log_memory_bytes = 1,
    extra: Extra::Snapshots,
    prepare: |cluster| {
        cluster.hang(4, true);
        write_rival_entries(cluster);
        elect(cluster, 1);
        cluster.take_step(Step::Tick(1));
        cluster.run_until_idle();
        cluster.input(1, Input::LinkOpened { to: ServerId(4) });
    },
    script: &[Force(Snapshot(4)), Force(Close(1, 4)), Force(Restart(4, 0)), Force(Heal)],
    shows: &["4 commits 2@1", "Restart(4, 0)", "2 -> 4 AppendEntries term 2, prev 1@1, 2@2"],
    ..THREE_VOTERS
};

/// Server 3 applies an entry that its disk doesn't have yet, takes a snapshot, and restarts. Meanwhile the leader
/// compacts its log, so server 3 also needs the leader's snapshot.
pub(super) const SNAPSHOT_BEFORE_FOLLOWER_SYNC: Situation = Situation {
    name: "SNAPSHOT_BEFORE_FOLLOWER_SYNC",
    extra: Extra::Snapshots,
    prepare: |cluster| {
        cluster.hang(3, true);
        cluster.propose(1, "first").unwrap();
        cluster.run_until_idle();
    },
    script: &[Propose, Force(Snapshot(3)), Force(Snapshot(1)), Force(Restart(3, 0))],
    shows: &["3 commits 2@1", "3 writes end at 2@1", "3 installs snapshot 3@1"],
    ..THREE_VOTERS
};

/// The leader commits and applies an entry that its own disk doesn't have yet, takes a snapshot, and restarts.
pub(super) const SNAPSHOT_BEFORE_LEADER_SYNC: Situation = Situation {
    name: "SNAPSHOT_BEFORE_LEADER_SYNC",
    extra: Extra::Snapshots,
    prepare: |cluster| cluster.hang(1, true),
    script: &[Propose, Force(Snapshot(1)), Force(Restart(1, 0)), Wait(10), Read],
    shows: &["1 commits 2@1", "1 writes end at 2@1", "2 confirms reads"],
    ..THREE_VOTERS
};

/// The leader has crashed, and both other servers campaign at the same time. It then comes back.
pub(super) const COMPETING_CANDIDATES: Situation = Situation {
    name: "COMPETING_CANDIDATES",
    prepare: |cluster| {
        cluster.crash(1, 0);
        cluster.start(1);
        cluster.campaign(2);
        cluster.campaign(3);
    },
    script: &[Propose],
    shows: &["2 is candidate in term 2", "3 is candidate in term 2", "is leader in term 2"],
    ..THREE_VOTERS
};

/// Server 1 has committed an entry, but is cut off before the others learn that. Server 2 has just been elected,
/// and gets a read and a membership change before its no-op is committed.
pub(super) const REQUESTS_TO_A_NEW_LEADER: Situation = Situation {
    name: "REQUESTS_TO_A_NEW_LEADER",
    prepare: |cluster| {
        cluster.propose(1, "first").unwrap();
        cluster.persist(1);
        cluster.exchange(1, 2);
        cluster.isolate(1);
        cluster.elect_by(2, &[3]);
        cluster.hang(2, true);
    },
    script: &[Read, Change("remove 1"), Force(Heal), Read],
    shows: &["2 commits 2@1 3@2", "2 confirms reads"],
    ..THREE_VOTERS
};

/// Server 1 was cut off with a long uncommitted log, and returns after server 2 has committed a shorter one.
pub(super) const DEPOSED_LEADER_RETURNS: Situation = Situation {
    name: "DEPOSED_LEADER_RETURNS",
    prepare: |cluster| {
        cluster.isolate(1);
        for command in ["first", "second", "third"] {
            cluster.propose(1, command).unwrap();
        }
        elect(cluster, 2);
    },
    script: &[Force(Heal), Propose],
    shows: &["end at 1@1", "2 commits 3@2"],
    ..THREE_VOTERS
};

/// Server 1 leads again after it lost its newest entries in a crash. Server 2's acknowledgment of those entries
/// is still on its way.
pub(super) const LEADER_IS_REELECTED: Situation = Situation {
    name: "LEADER_IS_REELECTED",
    prepare: |cluster| {
        cluster.hang(1, true);
        cluster.hold(2, 1);
        cluster.cut(1, 3);
        for command in ["first", "second", "third"] {
            cluster.propose(1, command).unwrap();
        }
        cluster.run_until_idle();
        let acknowledgment = cluster.queued(2, 1).pop().unwrap();
        cluster.crash(1, 0);
        cluster.end_faults();
        cluster.start(1);
        cluster.elect_by(1, &[3]);
        cluster.inject(2, 1, acknowledgment);
    },
    script: &[Propose],
    shows: &["Receive { from: 2, to: 1 }", "end at 1@1", "1 commits 3@2"],
    ..THREE_VOTERS
};

/// The leader replicates two commands while server 3 is cut off, so every commit depends on server 2.
pub(super) const BARE_MAJORITY: Situation = Situation {
    name: "BARE_MAJORITY",
    prepare: |cluster| cluster.disconnect(1, 3),
    script: &[Propose, Propose, Read],
    shows: &["1 commits 2@1", "1 commits 3@1", "1 confirms reads"],
    ..THREE_VOTERS
};

fn change(cluster: &mut Cluster, leader: u64, text: &str) {
    let change = members::parse(cluster.raft(leader), text).unwrap();
    cluster.change(leader, &change).unwrap();
    cluster.run_until_idle();
}

fn elect(cluster: &mut Cluster, id: u64) {
    cluster.campaign(id);
    cluster.run_until_idle();
    assert_eq!(cluster.leader(), Some(id));
}

/// Gives servers 1 and 2 different entries at index 2, and server 3 neither.
///
/// Afterward, server 2 leads term 2, but its connections to the other voters are closed. Server 1 is a follower in
/// that term. If there is a learner, it has only heard from server 1.
fn write_rival_entries(cluster: &mut Cluster) {
    cluster.propose(1, "first").unwrap();
    cluster.drop_link(1, 2);
    cluster.drop_link(1, 3);
    cluster.run_until_idle();
    cluster.elect_by(2, &[3]);
    cluster.drop_link(2, 4);
    cluster.disconnect(2, 1);
    cluster.disconnect(2, 3);
    // Server 1 steps down for lack of a quorum, and learns the new term when server 3 rejects its pre-vote.
    cluster.take_step(Step::Tick(1));
    cluster.campaign(1);
    cluster.run_until_idle();
}

fn wait(cluster: &mut Cluster, millis: u64) {
    let end = cluster.now + Duration::from_millis(millis);
    while let Some(tick) = cluster.advance(end) {
        cluster.take_step(tick);
        cluster.run_until_idle();
    }
}
