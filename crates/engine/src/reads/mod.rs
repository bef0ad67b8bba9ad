//! Decides whether this server may answer a query, and makes the query wait until it can (Q1).
//!
//! `waiting` stores the reads and describes the stages that they go through. `rounds` confirms linearizable
//! reads, `answering` sends the responses, and `readers` attaches read-only connections.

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

/// The maximum number of waiting reads per connection.
const READS: usize = 4_096;

/// A follower serves weaker reads only if it heard from the leader within this many heartbeat intervals (Q4).
/// This is also how long a linearizable read may wait at a follower (Q6).
const FRESH_HEARTBEATS: u32 = 2;

/// The reads that are in progress on this server.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    waiting: WaitingReads,
    /// Whether the leader's lease expired before a read that relied on it was answered. If so, the next round
    /// must confirm leadership with heartbeats.
    has_missed_lease: bool,
    /// The followers' requests for a read index that haven't been assigned to a round yet.
    index_requests: Vec<(LinkId, ReadIndexRequest)>,
    /// `Attach` requests from clients that have seen entries that this leader doesn't have (S12). Each is
    /// keyed by the number of the Raft read that checks whether this server is still the leader.
    attachments: BTreeMap<u64, (LinkId, Attach)>,
    /// The `Attach` requests for which that check succeeded, each with the index that must be applied before
    /// the request is decided.
    confirmed: VecDeque<(Index, LinkId, Attach)>,
    /// The latest leader that the read-only connections were told about, identified by its no-op entry (S12).
    reported: Option<Leadership>,
}

impl Reads {
    /// Accepts a client's query, unless it exceeds a limit or has to be redirected to the leader.
    pub(crate) fn query(&mut self, node: &mut Node, conditions: &Conditions, read: Read) {
        let Read { link, header, ref query, .. } = read;
        let Some(client) = node.links.client(link) else { return };
        if query.len() > node.options.command_bytes {
            return node.refuse_and_close(link, "the query is too large");
        }
        if client.reads >= READS
            || !limits::has_share(
                client.read_bytes,
                self.waiting.bytes + read.size(),
                node.options.waiting_read_bytes,
            )
            || (conditions.has_limits && limits::check_bytes(node, link, read.size()).is_err())
        {
            return refuse(node, link, header.ticket, NotAnswered::Busy);
        }
        let is_linearizable = header.consistency == Consistency::Linearizable;
        let wait = match is_linearizable {
            true if node.leads() => node.options.read_wait,
            // Use a short timeout, so that a lagging follower doesn't delay a read that the leader could
            // answer.
            true if rounds::link_to_leader(node).is_some() => node.options.raft.heartbeat * FRESH_HEARTBEATS,
            false if is_fresh(node) => node.options.read_wait,
            _ => return redirect(node, link, header.ticket),
        };
        let read = self.add(node, read, wait, conditions.has_limits);
        if is_linearizable {
            self.waiting.open.push(read);
        } else {
            // A weaker read needs no quorum. It waits only for the entries that its client has already seen.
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

    /// Stops counting a read toward the limits of this server, its connection and its client. The read must
    /// already have been removed from its stage.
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

    /// Retries a read whose lease expired before the driver could send the response.
    pub(crate) fn read_again(&mut self, node: &mut Node, late: Read) {
        if node.links.client(late.link).is_some() {
            let read = self.add(node, late, node.options.read_wait, false);
            self.confirm_again(node, read);
        }
    }

    /// Queues a read for confirmation by a round of heartbeats, because the lease that it relied on expired.
    fn confirm_again(&mut self, node: &mut Node, mut read: WaitingRead) {
        read.lease = false;
        node.stats.reads_too_late += 1;
        self.has_missed_lease = true;
        self.waiting.open.push(read);
    }

    /// Makes a read wait until this server has applied both the log index `index` and the entry with the
    /// highest number that the client has seen.
    fn await_index(&mut self, node: &mut Node, waiting: WaitingRead, index: Index) {
        if index <= node.applied().0 && waiting.read.header.after_index <= node.applied_number() {
            self.waiting.make_ready(waiting);
        } else {
            node.stats.reads_waited += 1;
            self.waiting.by_index.entry(index).or_default().push(waiting);
        }
    }

    /// Ends a read that this server can't answer, and redirects its client to the leader.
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

    /// Marks reads as ready if the log index, command or time entry that they were waiting for has been
    /// applied.
    pub(crate) fn serve_all(&mut self, node: &mut Node, leader: Option<&mut Leader>) {
        let Some(state) = node.has_state() else {
            return;
        };
        self.tell_readers(node, state);
        let waiting = &mut self.waiting;
        waiting.take_reached(node.table.get(state).applied().0, node.table.get(state).applied_number());
        let has_command = |WaitingRead { read, .. }: &mut WaitingRead| {
            node.table
                .get(state)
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

    /// Resumes a connection's reads after its client confirmed that it received earlier responses (S15).
    pub(crate) fn serve_link(&mut self, link: LinkId) {
        self.waiting.take_up(link);
    }

    /// Marks a read as ready after the event acknowledgments that it was waiting for arrived (E6).
    pub(crate) fn release(&mut self, number: u64) {
        if let Some(read) = self.waiting.held.remove(&number) {
            self.waiting.make_ready(read);
        }
    }

    /// Calls `enter` for each connection with newly ready reads, so that the call scheduler can give it time.
    pub(crate) fn take_ready(&mut self, enter: impl FnMut(LinkId)) {
        if self.has_ready() {
            self.waiting.newly_ready.drain(..).for_each(enter);
        }
    }

    /// Returns whether [`Reads::take_ready`] has any connections to report.
    pub(crate) fn has_ready(&self) -> bool {
        !self.waiting.newly_ready.is_empty()
    }

    /// Returns whether a connection has reads that must finish before its session is closed. `Delivered`
    /// queries don't count, because they may be waiting for that same session.
    pub(crate) fn delays_close(&self, node: &Node, link: LinkId) -> bool {
        node.links.client(link).is_some_and(|client| client.reads > 0)
            && self
                .waiting
                .iter()
                .any(|WaitingRead { read, .. }| read.link == link && Delivered::decode(&read.query).is_none())
    }

    /// Removes and returns a connection's next ready read, unless its client first has to catch up with
    /// earlier responses (S15).
    pub(crate) fn next_ready(&mut self, node: &Node, link: LinkId) -> Option<WaitingRead> {
        if node.is_congested(link) { None } else { self.waiting.pop_ready(link) }
    }

    /// Discards the reads of a closed connection.
    pub(crate) fn forget(&mut self, node: &mut Node, link: LinkId) {
        for read in self.waiting.extract(|waiting| waiting.read.link == link) {
            self.end(node, read);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<LocalTime> {
        self.waiting.next_deadline()
    }
}

/// Returns whether this server is current enough to answer a read without a quorum round (Q4).
///
/// A follower can't log a time entry, so it must also redirect the read if the logged time is too old (Q5).
fn is_fresh(node: &Node) -> bool {
    let Some(raft) = &node.raft else { return false };
    let Some(left) = logged_time::MAX_AGE.checked_sub(logged_time::age(node)) else {
        return raft.is_established();
    };
    // A follower learns the cluster time from heartbeats, so it underestimates the age of the logged time by
    // however long ago the last heartbeat arrived.
    let max_age = left.min(node.options.raft.heartbeat * FRESH_HEARTBEATS);
    node.has_applied_in_term() && raft.is_fresh(node.now, max_age)
}

fn redirect(node: &mut Node, link: LinkId, ticket: u64) {
    node.stats.reads_redirected += 1;
    refuse(node, link, ticket, NotAnswered::Redirect(node.leader_address()));
}

fn refuse(node: &mut Node, link: LinkId, ticket: u64, reason: NotAnswered) {
    node.respond(link, ClientResponse::NotAnswered { ticket, reason });
}
