//! Runs a [`Cluster`] one step at a time, in a fixed order that is called the normal schedule.
//!
//! Messages go first, ordered by sender and then by receiver. Once none is left, the server with the lowest ID
//! completes its write. Time passes only when there is nothing else to do.

use std::time::Duration;

use atomix_protocol::ServerId;
use atomix_protocol::peer::PeerMessage;
use atomix_raft::{Input, Raft};

use super::Cluster;

/// One input to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The oldest message on a link arrives.
    Receive { from: u64, to: u64 },
    /// The server's write becomes durable.
    Sync(u64),
    /// The server's next timer fires.
    Tick(u64),
}

impl Cluster {
    /// Returns the running servers, including paused ones.
    pub(crate) fn running(&self) -> impl Iterator<Item = (u64, &Raft)> + Clone {
        self.servers.iter().filter_map(|(id, server)| Some((*id, server.raft.as_ref()?)))
    }

    pub(crate) fn is_up(&self, id: u64) -> bool {
        self.servers.get(&id).is_some_and(|server| server.raft.is_some())
    }

    /// Returns the next step that needs no time to pass. Messages to stopped servers stay on their links until
    /// [`Cluster::start`] discards them.
    pub(crate) fn next_step(&self) -> Option<Step> {
        let listens = |id| self.is_up(id) && !self.server(id).paused;
        let mut links = self.links.iter();
        let ready =
            links.find(|(link, queue)| !queue.is_empty() && !self.held.contains(link) && listens(link.1));
        if let Some((&(from, to), _)) = ready {
            return Some(Step::Receive { from, to });
        }
        self.servers.iter().find(|(_, server)| server.is_writing()).map(|(id, _)| Step::Sync(*id))
    }

    /// Advances the time to the next timer and returns its step. If no timer is due by `end`, advances to `end`.
    pub(crate) fn advance(&mut self, end: Duration) -> Option<Step> {
        let deadlines = self.servers.iter().filter_map(|(id, server)| Some((server.deadline()?, *id)));
        let next = deadlines.min().filter(|(at, _)| *at <= end);
        self.now = self.now.max(next.map_or(end, |(at, _)| at));
        next.map(|(_, id)| Step::Tick(id))
    }

    pub(crate) fn take_step(&mut self, step: Step) {
        match step {
            Step::Receive { from, to } => self.deliver(from, to, 0, false),
            Step::Sync(id) => self.persist(id),
            Step::Tick(id) => self.tick_one(id),
        }
        for (id, raft) in self.running() {
            self.checker.check_local_reads(raft, self.local(id));
        }
    }

    /// Follows the normal schedule until only timers are left.
    pub(crate) fn run_until_idle(&mut self) {
        for _ in 0..10_000 {
            let Some(step) = self.next_step() else { return };
            self.take_step(step);
        }
        panic!("liveness: the cluster never settles");
    }

    /// Takes a snapshot and drops the entries that it covers, even from memory. A follower that is missing any of
    /// them then needs the snapshot.
    pub(crate) fn compact(&mut self, id: u64) {
        self.snapshot(id);
        if let Some(raft) = &mut self.server_mut(id).raft {
            raft.release_compactable();
        }
    }

    /// Puts a message at the front of a link.
    pub(crate) fn inject(&mut self, from: u64, to: u64, message: PeerMessage) {
        self.link(from, to).push_front(message);
    }

    /// Closes the connection between two servers until [`Cluster::end_faults`]. Both servers notice.
    pub(crate) fn disconnect(&mut self, one: u64, other: u64) {
        for (from, to) in [(one, other), (other, one)] {
            self.cut(from, to);
            self.close(from, to);
        }
    }

    /// Restarts a stopped server with a working disk, and opens its connections.
    pub(crate) fn start(&mut self, id: u64) {
        self.links.retain(|(_, to), _| *to != id);
        self.hang(id, false);
        self.pause(id, false);
        self.restart(id);
        for other in self.up().into_iter().filter(|other| *other != id) {
            self.open(id, other);
            self.open(other, id);
        }
    }

    /// Lets paused servers, hung disks and held links continue, and reopens closed connections. Unlike
    /// [`Cluster::heal`], this leaves the waiting messages to later steps.
    pub(crate) fn end_faults(&mut self) {
        for server in self.servers.values_mut() {
            server.paused = false;
            server.hung = false;
        }
        self.held.clear();
        for (from, to) in std::mem::take(&mut self.cut) {
            self.open(from, to);
        }
    }

    /// Whether [`Cluster::end_faults`] would change anything.
    pub(crate) fn has_faults(&self) -> bool {
        let is_stalled = self.servers.values().any(|server| server.paused || server.hung);
        is_stalled || !self.held.is_empty() || !self.cut.is_empty()
    }

    fn open(&mut self, from: u64, to: u64) {
        if self.is_up(to) && !self.cut.contains(&(from, to)) {
            self.input(from, Input::LinkOpened { to: ServerId(to) });
        }
    }
}
