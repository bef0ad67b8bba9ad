//! The minimal server that the `core` profile uses, which runs Raft without sessions or resources. Its state
//! is a hash of all the entries that it applied.

use atomix_engine::{Input as Common, Notice, Output};
use atomix_protocol::peer::{PeerMessage, SnapshotMeta};
use atomix_protocol::{Entry, EntryId, EntryKind, Index, LocalTime, ServerId};
use atomix_raft::{Input as RaftInput, Output as RaftOutput, Raft};
use bytes::Bytes;

use crate::sim::history::logs::{Chain, chain};

/// Output of the host.
#[derive(Debug)]
pub(crate) enum ServerOutput {
    /// An output that whole servers have too.
    Common(Output),
    /// A message to another server.
    Message(ServerId, PeerMessage),
    /// A proposal of this server was committed.
    Acknowledged(u64, EntryId),
    /// These reads see everything up to this index. With a time, only the lease confirms them, and it ends
    /// then.
    ReadsReady(Vec<u64>, Index, Option<LocalTime>),
}

/// Raft of one server, with its state machine.
#[derive(Debug)]
pub(crate) struct RaftOnly {
    pub(crate) raft: Raft,
    /// The hash of all applied entries.
    pub(crate) state: Chain,
    /// Proposals that are not committed yet. Invariant: ascending by index.
    proposed: Vec<(EntryId, u64)>,
    /// Reads that wait until their index is applied. The flag is true if only the lease confirms them.
    reads_waiting: Vec<(Vec<u64>, Index, bool)>,
    snapshot_log_bytes: u64,
    padding: usize,
    snapshots: Snapshots,
    emitted: Vec<ServerOutput>,
}

/// The snapshots that a server takes or receives.
#[derive(Debug, Default)]
struct Snapshots {
    last_size: u64,
    taking: Option<EntryId>,
    /// A snapshot that found no room. The next attempt follows a further entry, or news of the room.
    without_room: Option<EntryId>,
    /// Own snapshot that is being published.
    own: Option<SnapshotMeta>,
    /// Chunks that wait for that publication.
    held: Vec<Output>,
    installing: Option<SnapshotMeta>,
}

impl RaftOnly {
    pub(crate) fn new(raft: Raft, snapshot: Option<&Bytes>, snapshot_log_bytes: u64, padding: usize) -> Self {
        let (state, last_size) = snapshot.map_or((0, 0), |bytes| (state_of(bytes), bytes.len() as u64));
        let snapshots = Snapshots { last_size, ..Snapshots::default() };
        RaftOnly {
            raft,
            state,
            proposed: Vec::new(),
            reads_waiting: Vec::new(),
            snapshot_log_bytes,
            padding,
            snapshots,
            emitted: Vec::new(),
        }
    }

    /// Proposes a command with a payload of this size.
    pub(crate) fn propose(&mut self, now: LocalTime, proposal: u64, bytes: usize) {
        let accepted = self.raft.propose(now, EntryKind::Session, padded(proposal, bytes), None);
        if let Ok(id) = accepted {
            self.proposed.push((id, proposal));
        }
    }

    /// Handles an input that whole servers have too.
    pub(crate) fn answer(&mut self, now: LocalTime, input: Common) {
        let input = match input {
            Common::Tick => RaftInput::Tick,
            Common::Written(token) => RaftInput::Written { token },
            Common::NotWritten(token, _) => RaftInput::NotWritten { token },
            Common::Room(room) => {
                self.snapshots.without_room = None;
                RaftInput::Room(room)
            }
            Common::Space(_) => return,
            Common::SnapshotDiskFull(last) => {
                self.snapshots.without_room = self.snapshots.taking.take_if(|taking| *taking == last);
                return;
            }
            Common::Fetched { to, from, entries } => RaftInput::Fetched { to, from, entries },
            Common::ChunkRead { to, last, offset, data } => RaftInput::ChunkRead { to, last, offset, data },
            Common::ChunkWritten { last, outcome } => RaftInput::ChunkWritten { last, outcome },
            Common::SnapshotTaken(meta) if self.snapshots.taking == Some(meta.last) => {
                self.snapshots.own = Some(meta.clone());
                return self.emit(Output::Publish(meta));
            }
            Common::SnapshotTaken(_) => return,
            Common::Published(last) => return self.published(now, last),
            Common::SnapshotLoaded(last, bytes) => return self.loaded(now, last, &bytes),
            // A whole server hands over leadership here. This host only stops writing.
            Common::DiskFailed(_) => return,
            other => unreachable!("bare consensus has neither links nor resources, and got {other:?}"),
        };
        self.raft.step(now, input);
    }

    fn published(&mut self, now: LocalTime, last: EntryId) {
        if let Some(meta) = self.snapshots.installing.clone().filter(|meta| meta.last == last) {
            self.emit(Output::LoadSnapshot(meta));
        } else if let Some(meta) = self.snapshots.own.take().filter(|meta| meta.last == last) {
            self.snapshots.taking = None;
            self.snapshots.last_size = meta.size;
            self.raft.step(now, RaftInput::SnapshotPublished { meta });
            self.emit(Output::Compact(self.raft.compactable_index()));
            self.emitted.extend(self.snapshots.held.drain(..).map(ServerOutput::Common));
        }
    }

    fn loaded(&mut self, now: LocalTime, last: EntryId, bytes: &Bytes) {
        self.state = state_of(bytes);
        self.snapshots.last_size = bytes.len() as u64;
        self.snapshots.installing = None;
        self.proposed.clear();
        self.raft.step(now, RaftInput::Installed { last });
        self.emit(Output::Compact(self.raft.compactable_index()));
        self.emit(Output::Notice(Notice::SnapshotInstalled(last.index)));
    }

    fn emit(&mut self, output: Output) {
        self.emitted.push(ServerOutput::Common(output));
    }

    pub(crate) fn drain(&mut self, now: LocalTime) -> Vec<ServerOutput> {
        assert_eq!(
            self.raft.contradicted_at(),
            None,
            "server {}: a leader lacks a committed entry",
            self.raft.server()
        );
        while let outputs = self.raft.drain(now)
            && !outputs.is_empty()
        {
            for output in outputs {
                self.carry_out(now, output);
            }
        }
        self.begin_snapshot();
        std::mem::take(&mut self.emitted)
    }

    fn carry_out(&mut self, now: LocalTime, output: RaftOutput) {
        let output = match output {
            RaftOutput::Send { to, message } => return self.emitted.push(ServerOutput::Message(to, message)),
            RaftOutput::Committed { entries } => return self.apply(now, &entries),
            RaftOutput::ReadsReady { reads, index, lease } => {
                self.reads_waiting.push((reads, index, lease));
                return self.serve_reads(now);
            }
            RaftOutput::Write { token, batch } => Output::Write(token, batch),
            RaftOutput::RoleChanged { role, term, leader } => {
                Output::Notice(Notice::Role { role, term, leader })
            }
            RaftOutput::Fetch { to, from, through, bytes } => Output::Fetch { to, from, through, bytes },
            RaftOutput::ReadChunk { to, meta, offset, bytes } => {
                Output::ReadChunk { to, meta, offset, bytes }
            }
            RaftOutput::WriteChunk { meta, offset, data, done } => {
                let chunk = Output::WriteChunk { meta, offset, data, done };
                if self.snapshots.own.is_some() {
                    return self.snapshots.held.push(chunk);
                }
                self.snapshots.taking = None;
                chunk
            }
            RaftOutput::Install { meta } => Output::Publish(self.snapshots.installing.insert(meta).clone()),
            // Only a whole server reports these to its clients and operators.
            RaftOutput::ReadsFailed { .. }
            | RaftOutput::RoundConfirmed { .. }
            | RaftOutput::ConfigurationCommitted { .. }
            | RaftOutput::TransferFailed { .. } => return,
        };
        self.emit(output);
    }

    fn apply(&mut self, now: LocalTime, entries: &[Entry]) {
        for entry in entries {
            self.state = chain(self.state, entry);
            self.raft.applied(entry.id.index);
            let through = self.proposed.iter().take_while(|(id, _)| id.index <= entry.id.index).count();
            let own = self.proposed.drain(..through).filter(|(id, _)| *id == entry.id);
            self.emitted.extend(own.map(|(id, proposal)| ServerOutput::Acknowledged(proposal, id)));
        }
        self.serve_reads(now);
    }

    fn serve_reads(&mut self, now: LocalTime) {
        let applied = self.raft.applied_index();
        for (reads, index, lease) in std::mem::take(&mut self.reads_waiting) {
            if index > applied {
                self.reads_waiting.push((reads, index, lease));
            } else if !lease {
                self.emitted.push(ServerOutput::ReadsReady(reads, index, None));
            } else if self.raft.lease_holds(now) {
                self.emitted.push(ServerOutput::ReadsReady(reads, index, self.raft.lease_until()));
            } else {
                for read in reads {
                    self.read_again(now, read);
                }
            }
        }
    }

    /// The answer came after the end of the lease. Starts the read again.
    pub(crate) fn read_again(&mut self, now: LocalTime, read: u64) {
        // If the server refuses, the read is lost. A client of a whole server would get an error.
        let _ = self.raft.read_by_round(now, read);
    }

    fn begin_snapshot(&mut self) {
        let Snapshots { last_size, taking, installing, .. } = &self.snapshots;
        let due = self.raft.bytes_since_snapshot() > self.snapshot_log_bytes.max(*last_size);
        if due && taking.is_none() && installing.is_none() && self.raft.may_take_snapshot() {
            let meta = self.raft.snapshot_point();
            if self.snapshots.without_room == Some(meta.last) {
                return;
            }
            self.snapshots.taking = Some(meta.last);
            self.emit(Output::TakeSnapshot(meta, Box::new(padded(self.state, self.padding))));
        }
    }
}

fn state_of(snapshot: &Bytes) -> Chain {
    snapshot.get(..8).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes)
}

/// Encodes a number, followed by zeros.
fn padded(number: u64, zeros: usize) -> Bytes {
    [&number.to_le_bytes()[..], &vec![0; zeros]].concat().into()
}
