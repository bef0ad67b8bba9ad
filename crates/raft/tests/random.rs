//! Tests Raft with randomly generated histories.
//!
//! A history drops, duplicates and reorders messages, cuts connections, and takes snapshots at arbitrary
//! times. Crashes lose unwritten data, and faulty disks also lose written data. The test cluster checks every
//! step against the safety properties of Figure 3.2. Finally, all faults stop and the servers must converge.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_protocol::{Index, ServerId};
use atomix_raft::{Config, Input, Stats};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::support::{Cluster, Settings};

const SEEDS: u64 = 300;
const STEPS: u64 = 3_000;

struct Run {
    rng: Xoshiro256PlusPlus,
    cluster: Cluster,
    servers: Vec<u64>,
    voters: u64,
    /// Reads in progress.
    reads: BTreeSet<u64>,
    requests: u64,
    confirmed: u64,
    /// Counters of processes that have ended.
    stats: Stats,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let pick = |rng: &mut Xoshiro256PlusPlus, from: &[u64]| from[rng.random_range(0..from.len())];
        let config = Config {
            append_bytes: pick(&mut rng, &[1, 200, 1 << 20]),
            appends_in_flight: rng.random_range(1..=4),
            append_bytes_in_flight: pick(&mut rng, &[100, 1 << 20]),
            snapshot_chunk_bytes: rng.random_range(1..=30),
            log_memory_bytes: pick(&mut rng, &[1, 300, 2_000, 1 << 20]),
            ..Config::default()
        };
        let voters = rng.random_range(1..=5);
        let learners = u64::from(rng.random_range(0..5) == 0);
        let cluster = Cluster::new(Settings { voters, learners, config, seed, ..Settings::default() });
        let servers = cluster.all();
        Run {
            rng,
            cluster,
            servers,
            voters,
            reads: BTreeSet::new(),
            requests: 0,
            confirmed: 0,
            stats: Stats::default(),
        }
    }

    fn any(&mut self) -> u64 {
        self.servers[self.rng.random_range(0..self.servers.len())]
    }

    fn step(&mut self) {
        match self.rng.random_range(0..1_000) {
            0..480 => self.message(),
            480..660 => {
                let id = self.any();
                self.cluster.persist(id);
            }
            660..800 => self.tick(),
            800..900 => self.propose(),
            900..940 => self.read(),
            940..955 => {
                let id = self.any();
                let kept = self.rng.random_range(0..4);
                self.crash(id, kept);
            }
            955..958 => self.damage(),
            958..970 => self.restart_one(),
            970..980 => {
                let id = self.any();
                self.cluster.snapshot(id);
            }
            980..984 => {
                let (from, to) = (self.any(), self.any());
                self.cluster.cut(from, to);
            }
            984..986 => {
                let id = self.any();
                self.cluster.isolate(id);
            }
            986..994 => self.cluster.heal(),
            994..998 => {
                let (id, to) = (self.any(), self.any());
                self.cluster.input(id, Input::LinkOpened { to: ServerId(to) });
            }
            _ => {
                let (id, from) = (self.any(), self.any());
                self.cluster.close(from, id);
            }
        }
        self.look_at_reads();
    }

    fn message(&mut self) {
        let links = self.cluster.busy_links();
        if links.is_empty() {
            return;
        }
        let (from, to, queued) = links[self.rng.random_range(0..links.len())];
        let first = self.rng.random_range(0..10) > 0;
        let position = if first { 0 } else { self.rng.random_range(0..queued) };
        match self.rng.random_range(0..20) {
            0 => self.cluster.drop_message(from, to, position),
            1 => self.cluster.deliver(from, to, position, true),
            2..10 => self.cluster.deliver(from, to, position, false),
            _ => self.cluster.deliver_link(from, to),
        }
    }

    fn tick(&mut self) {
        match self.rng.random_range(0..100) {
            0..2 => {
                let id = self.any();
                if self.cluster.up().contains(&id) {
                    self.cluster.campaign(id);
                }
            }
            2..12 => self.cluster.tick(Duration::from_millis(self.rng.random_range(1..60))),
            _ => self.cluster.tick(Duration::from_millis(self.rng.random_range(1..5))),
        }
    }

    fn propose(&mut self) {
        self.requests += 1;
        let id = self.cluster.leader().filter(|_| self.rng.random_range(0..10) > 0);
        let id = id.unwrap_or_else(|| self.any());
        let _ = self.cluster.propose(id, &format!("c{}", self.requests));
    }

    fn read(&mut self) {
        self.requests += 1;
        let id = self.any();
        if self.cluster.read(id, self.requests).is_ok() {
            self.reads.insert(self.requests);
        }
    }

    fn look_at_reads(&mut self) {
        self.confirmed += self.cluster.answered.len() as u64;
        let answered = self.cluster.answered.drain(..).map(|(read, _)| read);
        for read in answered.chain(self.cluster.failed_reads.drain(..)) {
            assert!(self.reads.remove(&read), "a read is answered once");
        }
    }

    fn restart_one(&mut self) {
        let up = self.cluster.up();
        if let Some(id) = self.servers.iter().find(|id| !up.contains(id)) {
            self.cluster.restart(*id);
        }
    }

    fn crash(&mut self, id: u64, kept: usize) {
        if self.cluster.up().contains(&id) {
            add(&mut self.stats, self.cluster.raft(id).stats());
        }
        self.cluster.crash(id, kept);
    }

    /// Corrupts the log of a server that restarts. A leader can still be elected as long as a quorum votes.
    fn damage(&mut self) {
        let id = self.any();
        let up = self.cluster.up();
        let repairing = |server: &&u64| **server <= self.voters && self.cluster.server(**server).is_damaged();
        let others = self.servers.iter().filter(|server| **server != id).filter(repairing).count() as u64;
        let last = self.cluster.checker.ledger.len() as u64 + 3;
        let keep = Index(last.saturating_sub(self.rng.random_range(0..12)));
        if (id <= self.voters && (others + 1) * 2 >= self.voters) || others * 2 >= self.voters {
            return;
        }
        if up.contains(&id) {
            let kept = self.rng.random_range(0..4);
            self.crash(id, kept);
        }
        self.cluster.server_mut(id).damage(keep);
        self.cluster.restart(id);
    }

    /// Ends all faults. Within about ten election timeouts all servers must agree, and a new command must be
    /// committed.
    fn mend(&mut self) {
        self.cluster.heal();
        (0..self.servers.len()).for_each(|_| self.restart_one());
        for _ in 0..120 {
            self.cluster.tick(Duration::from_millis(50));
            self.cluster.settle();
            self.look_at_reads();
            // A leader whose disk was slow may still be handing over.
            let leads_on = |id| !self.cluster.raft(id).is_handing_over();
            if self.cluster.agreed().is_some() && self.cluster.leader().is_some_and(leads_on) {
                break;
            }
        }
        let leader = self.cluster.leader().expect("there is a leader");
        let proposed = self.cluster.propose(leader, "last").expect("the leader takes commands");
        for _ in 0..4 {
            self.cluster.settle();
            self.cluster.tick(Duration::from_millis(50));
        }
        self.cluster.settle();
        assert_eq!(self.cluster.agreed(), Some(proposed.index), "{:#?}", self.cluster);
        let damaged = self.servers.iter().find(|id| self.cluster.server(**id).is_damaged());
        assert_eq!(damaged, None, "every log is repaired");
    }
}

fn run(seed: u64) -> (Stats, u64, u64) {
    let mut run = Run::new(seed);
    for _ in 0..STEPS {
        run.step();
    }
    run.mend();
    let mut stats = run.stats;
    for id in run.cluster.all() {
        add(&mut stats, run.cluster.raft(id).stats());
    }
    (stats, run.cluster.checker.ledger.len() as u64, run.confirmed)
}

fn add(sum: &mut Stats, more: &Stats) {
    sum.suffix_truncated += more.suffix_truncated;
    sum.read_waited_for_own_term += more.read_waited_for_own_term;
    sum.read_round_repeated += more.read_round_repeated;
    sum.leader_deposed_with_requests += more.leader_deposed_with_requests;
    sum.prevote_refused_sticky += more.prevote_refused_sticky;
    sum.check_quorum_step_down += more.check_quorum_step_down;
    sum.window_full += more.window_full;
    sum.snapshot_installed += more.snapshot_installed;
    sum.fast_prevote += more.fast_prevote;
    sum.busy += more.busy;
    sum.old_term_entry_on_majority_uncommitted += more.old_term_entry_on_majority_uncommitted;
    sum.vote_abstained += more.vote_abstained;
    sum.abstention_ended += more.abstention_ended;
    sum.match_went_back += more.match_went_back;
}

// Rule: D4
#[test]
fn random_histories_are_safe_and_end_in_agreement() {
    let mut stats = Stats::default();
    let mut committed = 0;
    let mut confirmed = 0;
    for seed in test_sizes::seeds(0..SEEDS) {
        let outcome = std::panic::catch_unwind(|| run(seed));
        let Ok((met, entries, reads)) = outcome else {
            panic!("seed {seed} failed: ATOMIX_SEEDS={seed}..={seed} cargo test -p atomix-raft random::");
        };
        add(&mut stats, &met);
        committed += entries;
        confirmed += reads;
    }
    println!("{committed} entries committed, {confirmed} reads confirmed, {stats:?}");
    let met = [
        stats.suffix_truncated,
        stats.read_waited_for_own_term,
        stats.read_round_repeated,
        stats.leader_deposed_with_requests,
        stats.prevote_refused_sticky,
        stats.check_quorum_step_down,
        stats.window_full,
        stats.snapshot_installed,
        stats.fast_prevote,
        stats.busy,
        stats.vote_abstained,
        stats.abstention_ended,
        stats.match_went_back,
        confirmed,
        committed,
    ];
    assert!(
        !test_sizes::is_full() || met.iter().all(|count| *count > 0),
        "these histories did not cover every rare event: {stats:?}"
    );
}
