//! Drives `atomix-raft`: one task and one channel per member.
//!
//! The leader compacts only entries that both followers have. So no snapshot is sent, and every member
//! applies every entry.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::{Duration, Instant};

use atomix_protocol::peer::{PeerMessage, SnapshotMeta};
use atomix_protocol::{
    Address, Configuration, Entry, EntryKind, HardState, Incarnation, Index, LocalTime, Member, MemberKind,
    ServerId,
};
use atomix_raft::{Config, Input, Output, Raft, Recovered, Role};
use bytes::Bytes;
use harness::task::Result;
use tokio::sync::{mpsc, oneshot};

use crate::consensus::load::{AppliedCounter, Cluster, Leader};

/// Capacity of a member's channel, as in openraft.
const CAPACITY: usize = 65_536;
/// Limit on the events in one batch, as in openraft, and on the entries in one fetch.
const BATCH: usize = 4_096;
/// Entries between two snapshots, as in openraft.
const SNAPSHOT_EVERY: u64 = 5_000;
/// Interval between ticks.
const TICK: Duration = Duration::from_millis(10);

/// What a member's channel carries.
pub(crate) enum Event {
    Write(oneshot::Sender<()>),
    Message(ServerId, Box<PeerMessage>),
}

type Inbox = mpsc::Sender<Event>;

impl Leader for Inbox {
    async fn write(&self) -> Result<()> {
        let (reply, applied) = oneshot::channel();
        self.send(Event::Write(reply)).await.map_err(|_| "the leader has stopped")?;
        Ok(applied.await.map_err(|_| "the leader refused a write, or lost its leadership")?)
    }
}

/// Starts three members, and waits for the election.
pub(crate) async fn start() -> Result<Cluster<Inbox>> {
    let members = (1..=3).map(voter).collect();
    let recovered = Recovered {
        hard_state: HardState::default(),
        configuration: Configuration { members, next_server_id: 4, ..Configuration::default() },
        snapshot: None,
        entries: Vec::new(),
        abstention: None,
    };
    // Long timeouts keep the leader in office on a busy machine.
    let election_timeout = (Duration::from_millis(1_000), Duration::from_millis(1_200));
    // The defaults keep a million empty entries, and openraft about 6,000. These limits keep 16,384, with
    // openraft's tail of 1,000.
    let config =
        Config { election_timeout, log_memory_bytes: 1 << 20, log_tail_bytes: 64_000, ..Config::default() };
    let applied: [AppliedCounter; 3] = Default::default();
    let (inboxes, receivers): (Vec<_>, Vec<_>) = (0..3).map(|_| mpsc::channel(CAPACITY)).unzip();
    let (elected, mut leaders) = mpsc::unbounded_channel();
    for ((id, receiver), applied) in (1..).zip(receivers).zip(applied.clone()) {
        let driver = Driver {
            raft: Raft::new(config.clone(), ServerId(id), recovered.clone(), id, LocalTime::ZERO),
            inboxes: inboxes.clone(),
            elected: elected.clone(),
            stored: VecDeque::new(),
            snapshot: None,
            answers: Vec::new(),
            waiting: VecDeque::new(),
            applied,
        };
        // The clock starts at the shortest timeout, which spares the wait for the first election.
        tokio::spawn(driver.run(receiver, election_timeout.0));
    }
    Ok(Cluster { leader: leaders.recv().await.ok_or("no leader")?, applied })
}

fn voter(id: u64) -> Member {
    Member {
        id: ServerId(id),
        incarnation: Incarnation(id.into()),
        peer_address: Address::new(id.to_string()),
        client_address: Address::new(id.to_string()),
        kind: MemberKind::Voter,
        priority: 0,
    }
}

/// One member: consensus, storage and state machine.
struct Driver {
    raft: Raft,
    inboxes: Vec<Inbox>,
    /// Takes this member's inbox when it becomes leader.
    elected: mpsc::UnboundedSender<Inbox>,
    /// Log that stands in for the disk. `raft` keeps its own copy of the entries.
    stored: VecDeque<Entry>,
    /// Snapshot that is taken, but not yet published.
    snapshot: Option<SnapshotMeta>,
    /// Results of reads and writes of `stored` that `raft` has yet to get.
    answers: Vec<Input>,
    /// Clients that wait for an entry, by ascending index.
    waiting: VecDeque<(Index, oneshot::Sender<()>)>,
    applied: AppliedCounter,
}

impl Driver {
    async fn run(mut self, mut receiver: mpsc::Receiver<Event>, clock_start: Duration) {
        let began = Instant::now();
        let mut ticks = tokio::time::interval(TICK);
        let mut events = Vec::new();
        loop {
            poll_fn(|context| match receiver.poll_recv_many(context, &mut events, BATCH) {
                Poll::Ready(_) => Poll::Ready(()),
                Poll::Pending => ticks.poll_tick(context).map(|_| ()),
            })
            .await;
            let now = LocalTime((clock_start + began.elapsed()).as_micros() as u64);
            for event in events.drain(..) {
                self.accept(now, event);
            }
            if self.raft.next_deadline().is_some_and(|deadline| deadline <= now) {
                self.raft.step(now, Input::Tick);
            }
            self.drain(now);
            while !self.answers.is_empty() {
                for answer in self.answers.drain(..) {
                    self.raft.step(now, answer);
                }
                self.drain(now);
            }
            self.compact(now);
        }
    }

    fn inbox(&self, id: ServerId) -> &Inbox {
        &self.inboxes[id.0 as usize - 1]
    }

    fn accept(&mut self, now: LocalTime, event: Event) {
        match event {
            Event::Message(from, message) => self.raft.step(now, Input::Received { from, message: *message }),
            Event::Write(reply) => {
                if let Ok(id) = self.raft.propose(now, EntryKind::Session, Bytes::new(), None) {
                    self.waiting.push_back((id.index, reply));
                }
            }
        }
    }

    /// Carries out the outputs.
    fn drain(&mut self, now: LocalTime) {
        let id = self.raft.server();
        for output in self.raft.drain(now) {
            match output {
                // Raft tolerates the loss of a message to a full or closed channel.
                Output::Send { to, message } => {
                    _ = self.inbox(to).try_send(Event::Message(id, Box::new(message)))
                }
                Output::Write { token, batch } => {
                    if let Some(last) = batch.truncate_after {
                        self.stored.truncate(self.stored_through(last.index));
                    }
                    self.stored.extend(batch.entries);
                    self.answers.push(Input::Written { token });
                }
                Output::Committed { entries } => self.apply(&entries),
                Output::RoleChanged { role: Role::Leader, .. } => {
                    _ = self.elected.send(self.inbox(id).clone())
                }
                Output::RoleChanged { .. } => self.waiting.clear(),
                Output::Fetch { to, from, through, .. } => {
                    let range = self.stored_through(from.previous())..self.stored_through(through);
                    let entries = Some(self.stored.range(range).take(BATCH).cloned().collect());
                    self.answers.push(Input::Fetched { to, from, entries });
                }
                Output::ReadChunk { to, .. } => {
                    panic!("server {id}: follower {to} is too far behind for a valid measurement")
                }
                _ => {}
            }
        }
    }

    fn apply(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last().map(|entry| entry.id.index) else { return };
        let writes = entries.iter().filter(|entry| entry.kind == EntryKind::Session).count();
        self.applied.fetch_add(writes as u64, Relaxed);
        while let Some((_, reply)) = self.waiting.pop_front_if(|(index, _)| *index <= last) {
            _ = reply.send(());
        }
        self.raft.applied(last);
    }

    /// Publishes a snapshot when one is due, and drops the stored entries that Raft no longer needs.
    fn compact(&mut self, now: LocalTime) {
        if self.raft.applied_index().since(self.raft.snapshot_index()) >= SNAPSHOT_EVERY {
            self.snapshot.get_or_insert_with(|| self.raft.snapshot_point());
        }
        let replicated = |last| self.raft.matches().all(|(_, index)| index >= last);
        if let Some(meta) = self.snapshot.take_if(|meta| replicated(meta.last.index)) {
            self.raft.step(now, Input::SnapshotPublished { meta });
            self.stored.drain(..self.stored_through(self.raft.compactable_index()));
        }
    }

    /// Returns the number of stored entries through `index`.
    fn stored_through(&self, index: Index) -> usize {
        self.stored.partition_point(|entry| entry.id.index <= index)
    }
}
