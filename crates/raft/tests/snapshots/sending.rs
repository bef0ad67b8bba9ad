//! Tests when a leader that is sending a snapshot continues, waits or gives up.

use atomix_protocol::peer::{
    InstallOutcome, InstallSnapshot, InstallSnapshotReply, PeerMessage, SnapshotMeta,
};
use atomix_protocol::{ClusterTime, EntryId, HardState, ServerId, Term};
use atomix_raft::{Config, Input, Output, Recovered, Role};
use bytes::Bytes;

use crate::support::Machine;
use crate::support::words::{configuration, durable, entry, id, mismatch, vote_granted};

/// Number of heartbeats in a minute.
const MINUTE: u64 = 20 * 60;
const FOLLOWER: u64 = 3;

/// A leader with a snapshot of thirty bytes through entry 5, entry 6 of an earlier term, and its own entry 7.
/// Server 2 is up to date, and server 3 needs the snapshot.
struct Sender {
    leader: Machine,
    meta: SnapshotMeta,
    /// The read that storage has not completed.
    reads: Vec<(EntryId, u64)>,
}

impl Sender {
    fn new() -> Self {
        let meta = SnapshotMeta {
            last: id(1, 5),
            time: ClusterTime(0),
            configuration: configuration(3, 0),
            size: 30,
            checksum: 0,
        };
        let recovered = Recovered {
            hard_state: HardState { term: Term(1), voted_for: None },
            configuration: configuration(3, 0),
            snapshot: Some(meta.clone()),
            entries: vec![entry(1, 6)],
            abstention: None,
        };
        let config = Config { snapshot_chunk_bytes: 10, log_tail_bytes: 0, ..Config::default() };
        let mut leader = Machine::recovered(config, 1, recovered);
        leader.campaign();
        leader.persist();
        leader.hear(2, vote_granted(2));
        assert_eq!(leader.raft.role(), Role::Leader);
        leader.persist();
        leader.hear(2, durable(2, 1, 7));
        leader.hear(FOLLOWER, mismatch(2, 1, id(1, 6), EntryId::ZERO));
        let mut sender = Sender { leader, meta, reads: Vec::new() };
        sender.look();
        sender
    }

    /// Records the requested read and the chunks that were sent.
    fn look(&mut self) -> Vec<InstallSnapshot> {
        let mut chunks = Vec::new();
        for output in std::mem::take(&mut self.leader.outputs) {
            match output {
                Output::ReadChunk { meta, offset, .. } => self.reads.push((meta.last, offset)),
                Output::Send { message: PeerMessage::InstallSnapshot(chunk), .. } => chunks.push(chunk),
                _ => {}
            }
        }
        chunks
    }

    /// Completes a read with so many bytes. Returns the chunks that were sent.
    fn read_bytes(&mut self, bytes: &'static [u8]) -> Vec<InstallSnapshot> {
        let mut chunks = self.look();
        while let Some((last, offset)) = self.reads.pop() {
            let data = Some(Bytes::from_static(bytes));
            self.leader.input(Input::ChunkRead { to: ServerId(FOLLOWER), last, offset, data });
            chunks.extend(self.look());
        }
        chunks
    }

    fn read(&mut self) -> Vec<InstallSnapshot> {
        self.read_bytes(&[0; 10])
    }

    fn answer(&mut self, outcome: InstallOutcome) {
        let round = self.leader.raft.round();
        let last = self.meta.last;
        let reply = InstallSnapshotReply { term: Term(2), round, last, outcome };
        self.leader.hear(FOLLOWER, PeerMessage::InstallSnapshotReply(reply));
    }

    /// Sends a heartbeat, which server 2 answers.
    fn beat(&mut self) {
        self.leader.pass(50);
        let round = self.leader.raft.round().0;
        let last = self.leader.raft.last().index.0;
        self.leader.hear(2, durable(2, round, last));
        self.leader.persist();
    }

    /// The same, and server 3 acknowledges the log through this index.
    fn beat_both(&mut self, third: u64) {
        self.beat();
        self.leader.hear(FOLLOWER, durable(2, self.leader.raft.round().0, third));
    }

    /// Sends all chunks. The follower acknowledges all but the last.
    fn send_all(&mut self) {
        for (next, expected) in [(10, &[0][..]), (20, &[10, 20])] {
            let sent: Vec<u64> = self.read().iter().map(|chunk| chunk.offset).collect();
            assert_eq!(sent, expected);
            self.answer(InstallOutcome::Next(next));
        }
    }

    /// Publishes a snapshot of the leader's own state, which covers its whole log.
    fn take_another(&mut self) {
        assert!(self.leader.raft.may_take_snapshot());
        let meta = SnapshotMeta { last: id(2, 7), ..self.meta.clone() };
        self.leader.input(Input::SnapshotPublished { meta });
    }
}

/// The leader must be able to take another snapshot. Otherwise it sends this one forever, and its log grows.
#[test]
fn r6_a_snapshot_that_never_verifies_does_not_keep_the_leader_from_taking_another() {
    let mut sender = Sender::new();
    let mut failed = 0;
    for _ in 0..2 * MINUTE {
        sender.beat_both(0);
        let mut chunks = sender.read();
        while let Some(chunk) = chunks.pop() {
            if chunk.done {
                failed += 1;
                sender.answer(InstallOutcome::Restart);
            } else {
                sender.answer(InstallOutcome::Next(chunk.offset + chunk.data.len() as u64));
            }
            chunks.extend(sender.read());
        }
        if sender.leader.raft.may_take_snapshot() {
            return;
        }
    }
    panic!("after two minutes and {failed} whole transfers it still may not");
}

#[test]
fn r6_a_follower_that_takes_long_to_put_a_snapshot_in_place_is_sent_no_other() {
    let mut sender = Sender::new();
    sender.send_all();
    for _ in 0..MINUTE * 3 / 2 {
        sender.beat_both(0);
        assert!(!sender.leader.raft.may_take_snapshot());
        let again = sender.read();
        assert!(again.iter().all(|chunk| chunk.done && chunk.meta == sender.meta), "{again:?}");
    }
    sender.answer(InstallOutcome::Installed);
    for _ in 0..40 {
        sender.beat_both(5);
        assert_eq!(sender.read(), []);
    }
}

#[test]
fn r6_a_follower_that_never_puts_it_in_place_does_not_hold_the_log_for_ever() {
    let mut sender = Sender::new();
    sender.send_all();
    for _ in 0..10 * MINUTE {
        sender.beat_both(0);
        sender.read();
    }
    sender.beat_both(0);
    assert!(sender.leader.raft.may_take_snapshot());
}

/// The follower installs a snapshot whose transfer was given up, while another transfer is in progress.
#[test]
fn r6_a_snapshot_that_is_put_in_place_late_counts_whichever_is_on_its_way() {
    let mut sender = Sender::new();
    sender.send_all();
    while !sender.leader.raft.may_take_snapshot() {
        sender.beat(); // Server 3 is silent.
    }
    sender.take_another();
    let round = sender.leader.raft.round().0;
    sender.leader.hear(FOLLOWER, mismatch(2, round, id(1, 5), EntryId::ZERO));
    assert!(sender.read().iter().all(|chunk| chunk.meta.last == id(2, 7)));
    assert!(!sender.leader.raft.may_take_snapshot(), "another transfer is in progress");
    assert_eq!(sender.leader.matched(FOLLOWER), 0);
    sender.answer(InstallOutcome::Installed);
    assert_eq!((sender.leader.matched(FOLLOWER), sender.leader.raft.may_take_snapshot()), (5, true));
    sender.beat_both(7);
    assert_eq!(
        (sender.read(), sender.leader.matched(FOLLOWER)),
        (vec![], 7),
        "entries are enough from here on"
    );
}

/// A snapshot whose last entry is not in the leader's log proves nothing about the follower's log.
#[test]
fn r6_a_snapshot_that_no_leader_of_this_log_sent_counts_for_nothing() {
    let mut sender = Sender::new();
    sender.meta.last = id(2, 5);
    sender.answer(InstallOutcome::Installed);
    assert_eq!(sender.leader.matched(FOLLOWER), 0);
}

#[test]
fn r6_a_chunk_of_nothing_is_not_sent() {
    let mut sender = Sender::new();
    assert_eq!(sender.read_bytes(&[]), []);
    for _ in 0..20 {
        sender.beat_both(0);
    }
    assert!(!sender.read().is_empty(), "the leader sends a snapshot again");
}

#[test]
fn d11_a_transfer_restarts_if_other_bytes_replace_its_snapshot() {
    let mut sender = Sender::new();
    assert_eq!(sender.read().len(), 1);
    sender.answer(InstallOutcome::Next(10));
    sender.read();
    let meta = SnapshotMeta { size: 20, checksum: 7, ..sender.meta.clone() };
    sender.leader.input(Input::SnapshotPublished { meta: meta.clone() });
    let round = sender.leader.raft.round().0;
    sender.leader.hear(FOLLOWER, mismatch(2, round, id(1, 5), EntryId::ZERO));
    let sent: Vec<_> = sender.read().into_iter().map(|chunk| (chunk.meta, chunk.offset)).collect();
    assert_eq!(sent, [(meta, 0)]);
}
