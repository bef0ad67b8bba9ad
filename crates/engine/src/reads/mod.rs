//! Serving reads: which server may answer a query, and when.

pub(crate) mod answering;
pub(crate) mod readers;
pub(crate) mod waiting;

use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::client::{Attach, ClientResponse, Consistency, Leadership, NotAnswered};
use atomix_protocol::question::Delivered;
use atomix_protocol::{Index, LinkId, LocalTime};

use self::waiting::{READ_OVERHEAD, Read, WaitingRead, WaitingReads};
use crate::leader::{Leader, logged_time};
use crate::limits;
use crate::node::Node;
use crate::node::accounts::Amounts;

/// Most waiting reads of one link.
const READS: usize = 4_096;

/// Most memory that the waiting queries of all links take together.
const READ_BYTES: usize = 64 << 20;

/// A follower answers from its own state while the last heartbeat is at most this many heartbeat intervals
/// old.
const FRESH_HEARTBEATS: u32 = 2;

/// The reads of this server.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    waiting: WaitingReads,
    /// Attachments of clients that have seen entries which this leader lacks. Each waits for the read that
    /// confirms the leadership.
    attachments: BTreeMap<u64, (LinkId, Attach)>,
    /// Those that are confirmed, each with the index that must be applied before the decision.
    confirmed: VecDeque<(Index, LinkId, Attach)>,
    /// The latest leadership that was reported to clients that read here.
    reported: Option<Leadership>,
}

impl Reads {
    /// Takes a query of a client.
    pub(crate) fn query(&mut self, node: &mut Node, leader: Option<&mut Leader>, read: Read) {
        let Read { link, header, ref query, .. } = read;
        let Some(client) = node.links.client_mut(link) else { return };
        if query.len() > node.options.command_bytes {
            return node.turn_away(link, "the query is too large");
        }
        let bytes = query.len() + READ_OVERHEAD;
        if client.reads >= READS
            || !limits::has_share(client.read_bytes, self.waiting.bytes + bytes, READ_BYTES)
            || limits::check_bytes(node, link, bytes).is_err()
        {
            return refuse(node, link, header.ticket, NotAnswered::Busy);
        }
        // Only the leader confirms a linearizable read. Any fresh replica may answer the others.
        let served = match header.consistency {
            Consistency::Linearizable => node.leads(),
            Consistency::Sequential | Consistency::Causal => is_fresh(node),
        };
        if !served {
            return redirect(node, link, header.ticket);
        }
        let read = self.add_read(node, read);
        if header.consistency == Consistency::Linearizable {
            let requested = node.raft.as_mut().map(|raft| raft.read(node.now, read));
            if requested != Some(Ok(())) {
                self.fail(node, &[read]);
            }
        } else {
            // The read needs no quorum. It waits only for what its client has seen.
            self.confirm(node, &[read], Index::ZERO, false);
            self.serve_all(node, leader);
        }
    }

    fn add_read(&mut self, node: &mut Node, read: Read) -> u64 {
        if let Some(client) = node.links.client_mut(read.link) {
            let bytes = read.query.len() + READ_OVERHEAD;
            client.reads += 1;
            client.read_bytes += bytes;
            node.accounts.add(&node.account_of(read.link), Amounts::bytes(bytes));
        }
        self.waiting.add(read, node.now + node.options.read_wait)
    }

    /// Takes up a read whose answer came too late for the lease. A heartbeat round confirms it now.
    pub(crate) fn read_again(&mut self, node: &mut Node, late: Read) {
        node.stats.reads_too_late += 1;
        if node.links.client_mut(late.link).is_some() {
            let read = self.add_read(node, late);
            self.confirm_by_round(node, read);
        }
    }

    fn confirm_by_round(&mut self, node: &mut Node, read: u64) {
        let requested = node.raft.as_mut().map(|raft| raft.read_by_round(node.now, read));
        if requested != Some(Ok(())) {
            self.fail(node, &[read]);
        }
    }

    /// Marks reads as confirmed. Either a heartbeat round has begun after they came, or the lease allows them
    /// for now. Otherwise the client accepts a state as fresh as this server's.
    pub(crate) fn confirm(&mut self, node: &mut Node, reads: &[u64], index: Index, lease: bool) {
        let (applied, _) = node.applied();
        for read in reads {
            let needed = self.waiting.confirm(*read, index, lease);
            node.stats.reads_waited += u64::from(needed.is_some_and(|needed| needed > applied));
        }
    }

    fn take_read(&mut self, node: &mut Node, read: u64) -> Option<Read> {
        let WaitingRead { read, .. } = self.waiting.remove(read)?;
        if let Some(client) = node.links.client_mut(read.link) {
            let bytes = read.query.len() + READ_OVERHEAD;
            client.reads -= 1;
            client.read_bytes -= bytes;
            node.accounts.release(&node.account_of(read.link), Amounts::bytes(bytes));
        }
        Some(read)
    }

    /// Sends the clients of reads that can no longer be confirmed here to the leader.
    pub(crate) fn fail(&mut self, node: &mut Node, reads: &[u64]) {
        for read in reads {
            if let Some(read) = self.take_read(node, *read) {
                redirect(node, read.link, read.header.ticket);
            }
        }
    }

    pub(crate) fn redirect_link(&mut self, node: &mut Node, link: LinkId) {
        let reads = self.waiting.of_link(link);
        self.fail(node, &reads);
    }

    pub(crate) fn expire(&mut self, node: &mut Node) {
        while let Some(read) = self.waiting.first_expired(node.now) {
            if let Some(read) = self.take_read(node, read) {
                refuse(node, read.link, read.header.ticket, NotAnswered::TimedOut);
            }
        }
    }

    /// Gives a turn to all reads that the state as it is now can answer.
    pub(crate) fn serve_all(&mut self, node: &mut Node, leader: Option<&mut Leader>) {
        if node.is_lent() {
            return;
        }
        self.tell_readers(node);
        let (index, _) = node.table.applied();
        self.waiting.take_reached(index);
        if !self.waiting.by_time.is_empty() && !leader.is_some_and(|leader| leader.delays_reads(node)) {
            self.waiting.take_timed();
        }
        let mut cursor = 0;
        while let Some(read) = self.waiting.by_sequence.range(cursor..).next().copied() {
            cursor = read + 1;
            let lacks_command = self.waiting.get_mut(read).is_some_and(|WaitingRead { read, .. }| {
                let info = node.table.session(read.session);
                info.is_some_and(|info| info.last_sequence < read.header.after_sequence)
            });
            if !lacks_command {
                self.waiting.by_sequence.remove(&read);
                self.waiting.make_ready(read);
            }
        }
    }

    /// Gives a turn to the reads that have waited until the client at a link had taken earlier results.
    pub(crate) fn serve_link(&mut self, link: LinkId) {
        self.waiting.take_up(link);
    }

    /// Gives a turn to a read that has waited for acknowledgements.
    pub(crate) fn release(&mut self, read: u64) {
        self.waiting.make_ready(read);
    }

    /// Passes on the links whose reads have begun to wait for their turn.
    pub(crate) fn take_ready(&mut self, enter: impl FnMut(LinkId)) {
        self.waiting.newly_ready.drain(..).for_each(enter);
    }

    /// Returns whether [`Reads::take_ready`] has links.
    pub(crate) fn has_ready(&self) -> bool {
        !self.waiting.newly_ready.is_empty()
    }

    /// Returns whether a link has reads that the end of its session must wait for. A question about deliveries
    /// does not count, because it may wait for that very session.
    pub(crate) fn delays_close(&self, node: &Node, link: LinkId) -> bool {
        node.links.client(link).is_some_and(|client| client.reads > 0)
            && self.waiting.any(|read| read.link == link && Delivered::decode(&read.query).is_none())
    }

    pub(crate) fn next_ready(&mut self, link: LinkId) -> Option<u64> {
        self.waiting.pop_ready(link)
    }

    /// Forgets the reads of a closed link.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.waiting.forget(link);
    }

    pub(crate) fn next_deadline(&self) -> Option<LocalTime> {
        self.waiting.next_deadline()
    }
}

/// Returns whether this server may answer a read without a quorum round. A follower can't log the time, so it
/// leaves a read to the leader if the logged time is too old.
fn is_fresh(node: &Node) -> bool {
    let Some(raft) = &node.raft else { return false };
    let Some(left) = logged_time::MAX_AGE.checked_sub(logged_time::age(node)) else {
        return raft.is_established();
    };
    // The follower's cluster time is that of the last heartbeat, whose age therefore counts too.
    raft.is_fresh(node.now, left.min(node.options.raft.heartbeat * FRESH_HEARTBEATS))
}

fn redirect(node: &mut Node, link: LinkId, ticket: u64) {
    node.stats.reads_redirected += 1;
    refuse(node, link, ticket, NotAnswered::Redirect(node.leader_address()));
}

fn refuse(node: &mut Node, link: LinkId, ticket: u64, reason: NotAnswered) {
    node.respond(link, ClientResponse::NotAnswered { ticket, reason });
}
