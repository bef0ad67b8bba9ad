//! A simulated cluster of Raft state machines, whose clocks, network and disks advance only when the test
//! tells them to.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use atomix_protocol::change::{Change, ChangeRefused, Plan, TransferRefused};
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{Entry, EntryId, EntryKind, HardState, Index, LocalTime, ServerId, WriteBatch};
use atomix_raft::{Config, Input, Output, Raft, Refused, Role};
use atomix_storage::Storage;
use bytes::Bytes;

use super::checker::Checker;
use super::render;
use super::server::{Server, prefix};
use super::words::configuration;

/// Settings of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// Number of voters. They are the servers `1..=voters`.
    pub(crate) voters: u64,
    /// Number of learners. Their ids follow those of the voters.
    pub(crate) learners: u64,
    /// Priorities of the first servers. The others have zero.
    pub(crate) priorities: Vec<u8>,
    /// Timeouts and limits of all servers.
    pub(crate) config: Config,
    /// Seed of all random timeouts.
    pub(crate) seed: u64,
    /// Clock speeds of the first servers, in percent of real time. The others keep real time.
    pub(crate) rates: &'static [u64],
    /// Discards outputs instead of keeping them for [`Cluster::take_log`], which is faster.
    pub(crate) is_quiet: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            voters: 3,
            learners: 0,
            priorities: Vec::new(),
            config: Config::default(),
            seed: 1,
            rates: &[],
            is_quiet: false,
        }
    }
}

/// Raft state machines with their disks and links. Servers are named by their number.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    settings: Settings,
    /// Real time. The clock of a server may be faster or slower.
    pub(crate) now: Duration,
    pub(super) servers: BTreeMap<u64, Server>,
    pub(super) links: BTreeMap<(u64, u64), VecDeque<PeerMessage>>,
    pub(super) cut: BTreeSet<(u64, u64)>,
    pub(super) held: BTreeSet<(u64, u64)>,
    pub(crate) checker: Checker,
    /// Outputs that the test has not taken, each with its server.
    outputs: Vec<(u64, Output)>,
    /// For each read, the index that was committed when it began.
    reads: BTreeMap<u64, Index>,
    /// Confirmed reads, and whether each was confirmed by a lease.
    pub(crate) answered: Vec<(u64, bool)>,
    pub(crate) failed_reads: Vec<u64>,
    /// Failed hand-overs: the old leader and the target.
    pub(crate) failed_transfers: Vec<(u64, ServerId)>,
    boots: u64,
}

impl Cluster {
    /// Creates and starts a cluster with empty logs.
    pub(crate) fn new(settings: Settings) -> Self {
        let mut initial = configuration(settings.voters, settings.learners);
        initial.next_server_id = settings.voters + settings.learners + 1;
        for (member, priority) in initial.members.iter_mut().zip(&settings.priorities) {
            member.priority = *priority;
        }
        let checker = Checker::new(initial.clone());
        let mut cluster = Cluster { settings, checker, now: Duration::from_secs(1), ..Cluster::default() };
        for id in 1..initial.next_server_id {
            cluster.servers.insert(id, Server::new(initial.clone()));
            if let Some(rate) = cluster.settings.rates.get(id as usize - 1) {
                cluster.server_mut(id).rate = *rate;
            }
            cluster.restart(id);
        }
        cluster
    }

    /// Creates and starts a cluster without learners.
    pub(crate) fn of_voters(voters: u64, priorities: &[u8], config: Config) -> Self {
        Cluster::new(Settings { voters, priorities: priorities.into(), config, ..Settings::default() })
    }

    pub(crate) fn server(&self, id: u64) -> &Server {
        &self.servers[&id]
    }

    pub(crate) fn server_mut(&mut self, id: u64) -> &mut Server {
        self.servers.get_mut(&id).expect("a server")
    }

    /// The Raft state machine of a running server.
    pub(crate) fn raft(&self, id: u64) -> &Raft {
        self.servers[&id].raft.as_ref().expect("the server is up")
    }

    /// Ids of all servers, ascending.
    pub(crate) fn all(&self) -> Vec<u64> {
        self.servers.keys().copied().collect()
    }

    /// Ids of all running servers, ascending.
    pub(crate) fn up(&self) -> Vec<u64> {
        self.all().into_iter().filter(|id| self.servers[id].raft.is_some()).collect()
    }

    /// The leader of the latest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leaders = self.up().into_iter().filter(|id| self.raft(*id).role() == Role::Leader);
        leaders.max_by_key(|id| self.raft(*id).term())
    }

    /// The highest committed index of all servers.
    pub(crate) fn committed(&self) -> Index {
        self.checker.ledger.last_key_value().map_or(Index::ZERO, |(index, _)| *index)
    }

    /// Returns the last index if all running servers have committed, applied and stored the same log.
    pub(crate) fn agreed(&self) -> Option<Index> {
        let last = self.raft(self.leader()?).last().index;
        self.up().into_iter().all(|id| self.has_applied(id, last)).then_some(last)
    }

    /// Whether a server's log ends at `last`, and the server has stored and correctly applied all of it.
    pub(crate) fn has_applied(&self, id: u64, last: Index) -> bool {
        let raft = self.raft(id);
        [raft.last().index, raft.applied_index(), raft.durable_index()] == [last; 3]
            && self.server(id).state == self.checker.state(last)
    }

    /// Takes the outputs, in words.
    pub(crate) fn take_log(&mut self) -> Vec<String> {
        self.outputs.drain(..).map(|(id, output)| render::output(ServerId(id), &output)).collect()
    }

    /// Takes the outputs, and returns the messages among them with sender and receiver.
    pub(crate) fn take_sent(&mut self) -> Vec<(u64, u64, PeerMessage)> {
        let sent = self.outputs.drain(..).filter_map(|(from, output)| match output {
            Output::Send { to, message } => Some((from, to.0, message)),
            _ => None,
        });
        sent.collect()
    }

    // Time.

    /// Current time of a server.
    pub(crate) fn local(&self, id: u64) -> LocalTime {
        self.server(id).local(self.now)
    }

    /// Advances the time. All running servers handle their deadlines.
    pub(crate) fn tick(&mut self, time: Duration) {
        let end = self.now + time;
        let due = |(id, server): (&u64, &Server)| Some((server.deadline().filter(|at| *at <= end)?, *id));
        while let Some((_, id)) = self.servers.iter().filter_map(due).min() {
            self.tick_one(id);
        }
        self.now = end;
    }

    /// Advances the time to the next deadline of this server. The others don't handle theirs.
    pub(crate) fn tick_one(&mut self, id: u64) {
        self.now = self.now.max(self.server(id).deadline().unwrap_or_default());
        self.input(id, Input::Tick);
    }

    /// Advances the time by an election timeout. Only this server notices.
    pub(crate) fn campaign(&mut self, id: u64) {
        self.now += self.settings.config.election_timeout.1;
        self.tick_one(id);
    }

    /// Advances the time. Links work without delay, and so do disks unless they are slow.
    pub(crate) fn run(&mut self, millis: u64) {
        for _ in 0..millis {
            self.tick(Duration::from_millis(1));
            self.settle();
        }
    }

    /// Delivers messages and completes writes until nothing is left. The time stands still. Held links, hung
    /// disks and paused processes wait.
    pub(crate) fn settle(&mut self) {
        for _ in 0..10_000 {
            let mut links = self.busy_links();
            let is_paused = |id| self.servers.get(&id).is_some_and(|server| server.paused);
            links.retain(|(from, to, _)| !self.held.contains(&(*from, *to)) && !is_paused(*to));
            links.iter().for_each(|(from, to, _)| self.deliver_link(*from, *to));
            let ends = |server: &Server| server.is_writing() && server.write_ends <= self.now;
            let writing: Vec<u64> = self.all().into_iter().filter(|id| ends(&self.servers[id])).collect();
            writing.iter().for_each(|id| self.persist(*id));
            if links.is_empty() && writing.is_empty() {
                return;
            }
        }
        panic!("liveness: the cluster never settles");
    }

    // Links.

    /// Messages on the link between two servers, the oldest first.
    pub(crate) fn queued(&self, from: u64, to: u64) -> Vec<PeerMessage> {
        self.links.get(&(from, to)).cloned().unwrap_or_default().into()
    }

    /// Links with messages, and the number of messages.
    pub(crate) fn busy_links(&self) -> Vec<(u64, u64, usize)> {
        let links = self.links.iter().filter(|(_, queue)| !queue.is_empty());
        links.map(|((from, to), queue)| (*from, *to, queue.len())).collect()
    }

    pub(super) fn link(&mut self, from: u64, to: u64) -> &mut VecDeque<PeerMessage> {
        self.links.entry((from, to)).or_default()
    }

    /// Delivers the message at `position` of a link. If `keep`, the message stays on the link and arrives
    /// again.
    pub(crate) fn deliver(&mut self, from: u64, to: u64, position: usize, keep: bool) {
        let queue = self.link(from, to);
        if let Some(message) = if keep { queue.get(position).cloned() } else { queue.remove(position) } {
            self.input(to, Input::Received { from: ServerId(from), message });
        }
    }

    /// Delivers all present messages of a link in order.
    pub(crate) fn deliver_link(&mut self, from: u64, to: u64) {
        (0..self.link(from, to).len()).for_each(|_| self.deliver(from, to, 0, false));
    }

    /// Delivers the messages of a link, completes the receiver's write, and delivers its answers.
    pub(crate) fn exchange(&mut self, from: u64, to: u64) {
        self.deliver_link(from, to);
        self.persist(to);
        self.deliver_link(to, from);
    }

    /// Drops all messages of a link.
    pub(crate) fn drop_link(&mut self, from: u64, to: u64) {
        self.link(from, to).clear();
    }

    /// Drops one message of a link.
    pub(crate) fn drop_message(&mut self, from: u64, to: u64, position: usize) {
        self.link(from, to).remove(position);
    }

    /// Closes a link, which the receiver notices.
    pub(crate) fn close(&mut self, from: u64, to: u64) {
        self.drop_link(from, to);
        self.input(to, Input::LinkClosed { from: ServerId(from) });
    }

    /// Drops all messages of a link from now on, except those that are held already.
    pub(crate) fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
        if !self.held.contains(&(from, to)) {
            self.drop_link(from, to);
        }
    }

    /// Cuts all links of a server.
    pub(crate) fn isolate(&mut self, id: u64) {
        for other in self.all() {
            self.cut(id, other);
            self.cut(other, id);
        }
    }

    /// Holds all messages of a link until [`Cluster::release`].
    pub(crate) fn hold(&mut self, from: u64, to: u64) {
        self.held.insert((from, to));
    }

    /// Delivers the held messages of a link in order.
    pub(crate) fn release(&mut self, from: u64, to: u64) {
        self.held.remove(&(from, to));
        self.deliver_link(from, to);
    }

    /// Repairs and releases all links.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
        self.held.clone().into_iter().for_each(|(from, to)| self.release(from, to));
    }

    // Disks and processes.

    /// Writes term, vote and entries to a server's disk, and restarts the server.
    pub(crate) fn prepare(&mut self, id: u64, hard_state: HardState, entries: Vec<Entry>) {
        self.crash(id, 0);
        self.checker.wrote(id, Some(EntryId::ZERO), &entries);
        self.store(id, &WriteBatch { hard_state: Some(hard_state), entries, ..WriteBatch::default() });
        self.restart(id);
    }

    /// Completes the write of a server.
    pub(crate) fn persist(&mut self, id: u64) {
        let Some((token, batch)) = self.server_mut(id).write.take() else { return };
        self.store(id, &batch);
        self.input(id, Input::Written { token });
    }

    /// Writes to a disk. A server that votes again must have all committed entries that it had lost.
    fn store(&mut self, id: u64, batch: &WriteBatch) {
        let server = self.server_mut(id);
        server.disk.write(batch).unwrap();
        server.stored_vote = batch.hard_state.unwrap_or(server.stored_vote);
        if let Some(last) = batch.truncate_after {
            let holds = |id, entry| self.servers.get(&id).is_some_and(|voter| voter.stands_for(entry));
            self.checker.truncated(id, last.index, holds);
        }
        if batch.abstention == Some(None) {
            for lost in std::mem::take(&mut self.server_mut(id).lost) {
                let is_missing = self.checker.is_committed(lost) && !self.server(id).holds(lost);
                assert!(
                    !is_missing,
                    "repair: {id} has ended its repair, and lacks the committed entry {lost}"
                );
            }
        }
    }

    /// Lets a server's disk hang or continue.
    pub(crate) fn hang(&mut self, id: u64, hung: bool) {
        self.server_mut(id).hung = hung;
    }

    /// Pauses or continues a process. Its clock goes on.
    pub(crate) fn pause(&mut self, id: u64, paused: bool) {
        self.server_mut(id).paused = paused;
    }

    /// Stops a server, unnoticed by the others. The disk keeps the first `kept` parts of an incomplete write.
    pub(crate) fn crash(&mut self, id: u64, kept: usize) {
        if let Some((_, batch)) = self.server_mut(id).write.take().filter(|_| kept > 0) {
            self.store(id, &prefix(batch, kept));
        }
        self.server_mut(id).raft = None;
        self.links.retain(|(from, to), _| *from != id && *to != id);
    }

    /// Stops a server. Its incomplete write is lost, and all its links close.
    pub(crate) fn stop(&mut self, id: u64) {
        self.crash(id, 0);
        self.up().into_iter().for_each(|other| self.close(id, other));
    }

    /// Lets a server's disk fail for good. A leader then hands over leadership before it stops.
    pub(crate) fn fail(&mut self, id: u64) {
        let raft = self.server_mut(id).raft.take().expect("the server is up");
        if let Some((to, message)) = raft.abdicate(self.local(id)) {
            self.link(id, to.0).push_back(message);
            self.settle();
        }
        self.stop(id);
    }

    /// Starts a server with the content of its disk.
    pub(crate) fn restart(&mut self, id: u64) {
        self.boots += 1;
        let seed = self.settings.seed.wrapping_mul(1_000).wrapping_add(self.boots);
        let recovered = self.server_mut(id).recover();
        let raft = Raft::new(self.settings.config.clone(), ServerId(id), recovered, seed, self.local(id));
        self.server_mut(id).raft = Some(raft);
        self.drain(id);
    }

    /// Starts a new server that knows only the committed configuration of another one.
    pub(crate) fn join(&mut self, id: u64, from: u64) {
        self.servers.insert(id, Server::new(self.raft(from).committed_configuration().clone()));
        self.restart(id);
    }

    /// Takes a snapshot of a server's state and compacts the log.
    pub(crate) fn snapshot(&mut self, id: u64) {
        if let Some(meta) = self.server_mut(id).snapshot() {
            self.input(id, Input::SnapshotPublished { meta });
        }
    }

    // Requests.

    /// Proposes a command.
    pub(crate) fn propose(&mut self, id: u64, command: &str) -> Result<EntryId, Refused> {
        let payload = Bytes::copy_from_slice(command.as_bytes());
        let proposed = self.call(id, |raft, now| raft.propose(now, EntryKind::Session, payload, None));
        proposed.unwrap_or(Err(Refused::NotLeader { leader: None }))
    }

    /// Starts a linearizable read with this number. It must see all entries that are committed now (§6.4).
    pub(crate) fn read(&mut self, id: u64, read: u64) -> Result<(), Refused> {
        self.reads.insert(read, self.committed());
        self.call(id, |raft, now| raft.read(now, read)).unwrap_or(Err(Refused::NotLeader { leader: None }))
    }

    /// Starts a linearizable read with the next number.
    pub(crate) fn read_next(&mut self, id: u64) -> Result<(), Refused> {
        self.read(id, self.reads.len() as u64 + 1)
    }

    /// Asks a server to change the configuration.
    pub(crate) fn change(&mut self, id: u64, change: &Change) -> Result<EntryId, ChangeRefused> {
        self.call(id, |raft, now| raft.change(now, change)).expect("the server is up")
    }

    /// Returns the effects that a change would have.
    pub(crate) fn plan(&self, id: u64, change: &Change) -> Plan {
        self.raft(id).plan(self.local(id), change)
    }

    /// Asks a server to hand over leadership.
    pub(crate) fn transfer(&mut self, id: u64, to: Option<u64>) -> Result<ServerId, TransferRefused> {
        self.call(id, |raft, now| raft.transfer(now, to.map(ServerId))).expect("the server is up")
    }

    /// Gives an input to a server.
    pub(crate) fn input(&mut self, id: u64, input: Input) {
        self.call(id, |raft, now| raft.step(now, input));
    }

    /// Calls a server and carries out its outputs. Returns `None` if the server is down or paused.
    fn call<T>(&mut self, id: u64, act: impl FnOnce(&mut Raft, LocalTime) -> T) -> Option<T> {
        let server = self.servers.get_mut(&id).filter(|server| !server.paused)?;
        let now = server.local(self.now);
        let raft = server.raft.as_mut()?;
        let before = (raft.role(), raft.term());
        let outcome = act(raft, now);
        if raft.role() == Role::Leader && before != (Role::Leader, raft.term()) {
            self.checker.elected(raft);
        }
        self.drain(id);
        Some(outcome)
    }

    fn drain(&mut self, id: u64) {
        let now = self.local(id);
        loop {
            let outputs = self.server_mut(id).raft_mut().drain(now);
            if outputs.is_empty() {
                break;
            }
            outputs.into_iter().for_each(|output| self.carry_out(id, output));
        }
        assert_eq!(self.raft(id).contradicted_at(), None, "server {id}: a leader lacks a committed entry");
        self.checker.check_new_configurations();
        self.checker.check_configuration_of(self.raft(id));
    }

    fn carry_out(&mut self, id: u64, output: Output) {
        if !self.settings.is_quiet {
            self.outputs.push((id, output.clone()));
        }
        match output {
            Output::Send { to, message } => {
                self.checker.sent(id, to, &message, self.servers[&id].stored_vote);
                if !self.cut.contains(&(id, to.0)) {
                    self.link(id, to.0).push_back(message);
                }
            }
            Output::Write { token, batch } => {
                let index = batch.entries.first().map(|entry| entry.id.index.previous());
                let before = index.and_then(|at| Some(EntryId::new(self.raft(id).entry_term(at)?, at)));
                self.checker.wrote(id, batch.truncate_after.or(before), &batch.entries);
                let syncs = if batch.hard_state.is_some() { 2 } else { 1 };
                self.server_mut(id).write_ends = self.now + self.server(id).sync * syncs;
                let outstanding = self.server_mut(id).write.replace((token, batch));
                assert!(outstanding.is_none(), "{id} writes while a write is outstanding");
            }
            Output::Committed { entries } => {
                let holds = |id, entry| self.servers.get(&id).is_some_and(|voter| voter.stands_for(entry));
                self.checker.committed(self.servers[&id].raft.as_ref().unwrap(), &entries, holds);
                self.server_mut(id).apply(&entries);
            }
            Output::ReadsReady { reads, index, lease } => {
                for read in reads {
                    let floor = self.reads[&read];
                    assert!(floor <= index, "stale read: {id} answers at {index}, but {floor} was committed");
                    self.answered.push((read, lease));
                }
            }
            Output::ReadsFailed { reads } => self.failed_reads.extend(reads),
            Output::TransferFailed { to } => self.failed_transfers.push((id, to)),
            Output::ConfigurationCommitted { configuration } => {
                self.server_mut(id).followed.push(configuration.index);
            }
            other => {
                let Some(answer) = self.server_mut(id).answer(other) else { return };
                if let Input::Installed { last } = &answer {
                    let is_right = self.server(id).state == self.checker.state(last.index);
                    assert!(is_right, "state machine safety: {id} installs another state at {last}");
                }
                let now = self.local(id);
                self.server_mut(id).raft_mut().step(now, answer);
            }
        }
    }
}
