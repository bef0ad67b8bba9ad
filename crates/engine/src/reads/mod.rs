//! Serving reads: which server may answer a query, and when (Q1).

pub(crate) mod answering;
pub(crate) mod readers;
mod rounds;
pub(crate) mod waiting;

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::client::{Attach, ClientResponse, Consistency, Leadership, NotAnswered};
use atomix_protocol::question::Delivered;
use atomix_protocol::read_index::ReadIndexRequest;
use atomix_protocol::{Index, LinkId, LocalTime};

use self::waiting::{Read, WaitingRead, WaitingReads};
use crate::admission::conditions::Conditions;
use crate::admission::limits;
use crate::leader::{Leader, logged_time};
use crate::node::Node;
use crate::node::accounts::Amounts;

/// Maximum number of waiting reads of one link.
const READS: usize = 4_096;

/// Maximum memory that the waiting queries of all links take together.
const READ_BYTES: usize = 64 << 20;

/// A follower answers from its own state while the last heartbeat is at most this many heartbeat intervals
/// old (Q4).
const FRESH_HEARTBEATS: u32 = 2;

/// The reads of this server.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    waiting: WaitingReads,
    /// Whether an open read has come too late for the lease, so that heartbeats must confirm its round.
    has_missed_lease: bool,
    /// Requests of followers whose round has not begun.
    index_requests: Vec<(LinkId, ReadIndexRequest)>,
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
    pub(crate) fn query(&mut self, node: &mut Node, conditions: &Conditions, read: Read) {
        let Read { link, header, ref query, .. } = read;
        let Some(client) = node.links.client(link) else { return };
        if query.len() > node.options.command_bytes {
            return node.refuse_and_close(link, "the query is too large");
        }
        if client.reads >= READS
            || !limits::has_share(client.read_bytes, self.waiting.bytes + read.size(), READ_BYTES)
            || (conditions.has_limits && limits::check_bytes(node, link, read.size()).is_err())
        {
            return refuse(node, link, header.ticket, NotAnswered::Busy);
        }
        let is_linearizable = header.consistency == Consistency::Linearizable;
        let wait = match is_linearizable {
            true if node.leads() => node.options.read_wait,
            // A follower that lags must not delay a read that the leader could answer.
            true if rounds::link_to_leader(node).is_some() => node.options.raft.heartbeat * FRESH_HEARTBEATS,
            false if is_fresh(node) => node.options.read_wait,
            _ => return redirect(node, link, header.ticket),
        };
        let read = self.add(node, read, wait, conditions.has_limits);
        if is_linearizable {
            self.waiting.open.push(read);
        } else {
            // The read needs no quorum. It waits only for what its client has seen.
            self.await_index(node, read, Index::ZERO);
        }
    }

    fn add(&mut self, node: &mut Node, read: Read, wait: Duration, is_charged: bool) -> WaitingRead {
        if let Some(client) = node.links.client_mut(read.link) {
            client.reads += 1;
            client.read_bytes += read.size();
            if is_charged {
                client.charged_bytes += read.size();
                node.accounts.add(&node.account_of(read.link), Amounts::bytes(read.size()));
            }
        }
        self.waiting.begin(read, node.now + wait, is_charged)
    }

    /// Ends the wait of a read that is in no stage.
    fn end(&mut self, node: &mut Node, WaitingRead { read, is_charged, .. }: WaitingRead) -> Read {
        self.waiting.end(&read);
        if let Some(client) = node.links.client_mut(read.link) {
            client.reads -= 1;
            client.read_bytes -= read.size();
            if is_charged {
                client.charged_bytes -= read.size();
                node.accounts.release(&node.account_of(read.link), Amounts::bytes(read.size()));
            }
        }
        read
    }

    /// Takes up a read whose answer came too late for the lease.
    pub(crate) fn read_again(&mut self, node: &mut Node, late: Read) {
        if node.links.client(late.link).is_some() {
            let read = self.add(node, late, node.options.read_wait, false);
            self.confirm_again(node, read);
        }
    }

    /// Lets a round of heartbeats confirm a read that has missed the lease.
    fn confirm_again(&mut self, node: &mut Node, mut read: WaitingRead) {
        read.lease = false;
        node.stats.reads_too_late += 1;
        self.has_missed_lease = true;
        self.waiting.open.push(read);
    }

    /// Lets a read wait until `index` is applied, and all that its client has seen.
    fn await_index(&mut self, node: &mut Node, waiting: WaitingRead, index: Index) {
        let index = index.max(waiting.read.header.after_index);
        if index <= node.applied().0 {
            self.waiting.make_ready(waiting);
        } else {
            node.stats.reads_waited += 1;
            self.waiting.by_index.entry(index).or_default().push(waiting);
        }
    }

    /// Sends the client of a read that this server can't answer to the leader.
    fn redirect(&mut self, node: &mut Node, waiting: WaitingRead) {
        let read = self.end(node, waiting);
        redirect(node, read.link, read.header.ticket);
    }

    pub(crate) fn redirect_link(&mut self, node: &mut Node, link: LinkId) {
        if node.links.client(link).is_some_and(|client| client.reads > 0) {
            for read in self.waiting.extract(|waiting| waiting.read.link == link) {
                self.redirect(node, read);
            }
        }
    }

    pub(crate) fn expire(&mut self, node: &mut Node) {
        for waiting in self.waiting.take_expired(node.now) {
            if waiting.read.header.consistency == Consistency::Linearizable && !node.leads() {
                self.redirect(node, waiting);
            } else {
                let read = self.end(node, waiting);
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
        let waiting = &mut self.waiting;
        waiting.take_reached(node.table.applied().0);
        let has_command = |WaitingRead { read, .. }: &mut WaitingRead| {
            node.table
                .session(read.session)
                .is_none_or(|info| info.last_sequence >= read.header.after_sequence)
        };
        let mut ready = Vec::from_iter(waiting.by_sequence.extract_if(.., has_command));
        if !waiting.by_time.is_empty() && !leader.is_some_and(|leader| leader.delays_reads(node)) {
            ready.append(&mut waiting.by_time);
        }
        for read in ready {
            waiting.make_ready(read);
        }
    }

    /// Gives a turn to the reads that have waited until the client at a link had taken earlier results.
    pub(crate) fn serve_link(&mut self, link: LinkId) {
        self.waiting.take_up(link);
    }

    /// Gives a turn to a read that has waited for acknowledgements.
    pub(crate) fn release(&mut self, number: u64) {
        if let Some(read) = self.waiting.held.remove(&number) {
            self.waiting.make_ready(read);
        }
    }

    /// Passes on the links whose reads have begun to wait for their turn.
    pub(crate) fn take_ready(&mut self, enter: impl FnMut(LinkId)) {
        if self.has_ready() {
            self.waiting.newly_ready.drain(..).for_each(enter);
        }
    }

    /// Returns whether [`Reads::take_ready`] has links.
    pub(crate) fn has_ready(&self) -> bool {
        !self.waiting.newly_ready.is_empty()
    }

    /// Returns whether a link has reads that the end of its session must wait for. A question about deliveries
    /// does not count, because it may wait for that very session.
    pub(crate) fn delays_close(&self, node: &Node, link: LinkId) -> bool {
        node.links.client(link).is_some_and(|client| client.reads > 0)
            && self
                .waiting
                .iter()
                .any(|WaitingRead { read, .. }| read.link == link && Delivered::decode(&read.query).is_none())
    }

    /// Takes the next read of a link, unless its client must take earlier results first.
    pub(crate) fn next_ready(&mut self, node: &Node, link: LinkId) -> Option<WaitingRead> {
        if node.is_congested(link) { None } else { self.waiting.pop_ready(link) }
    }

    /// Forgets the reads of a closed link.
    pub(crate) fn forget(&mut self, node: &mut Node, link: LinkId) {
        for read in self.waiting.extract(|waiting| waiting.read.link == link) {
            self.end(node, read);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<LocalTime> {
        self.waiting.next_deadline()
    }
}

/// Returns whether this server may answer a read without a quorum round. A follower can't log the time, so it
/// leaves a read to the leader if the logged time is too old (Q5).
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
