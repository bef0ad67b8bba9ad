//! Serving reads: which server may answer a query, and when.

pub(crate) mod readers;
pub(crate) mod waiting;

use std::collections::BTreeMap;

use atomix_protocol::client::{
    AnswerHeader, Attach, ClientResponse, Consistency, EndReason, Leadership, NotAnswered,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::question::{Delivered, FindKind};
use atomix_protocol::{GroupId, Index, LinkId, LocalTime};
use atomix_session::{Action, QueryContext};
use bytes::Bytes;

use self::waiting::{READ_OVERHEAD, Read, WaitingRead, WaitingReads};
use crate::leader::{Leader, logged_time};
use crate::node::Node;
use crate::node::accounts::Amounts;
use crate::output::Output;
use crate::{access, limits, overview};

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
            || self.waiting.bytes + bytes > READ_BYTES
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
        let (applied, _) = node.table.applied();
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

    /// Answers all reads that the state as it is now can answer.
    pub(crate) fn serve_all(&mut self, node: &mut Node, mut leader: Option<&mut Leader>) {
        self.tell_readers(node);
        let (index, _) = node.table.applied();
        self.waiting.take_reached(index);
        if !self.waiting.by_time.is_empty()
            && !leader.as_mut().is_some_and(|leader| leader.delays_reads(node))
        {
            self.waiting.by_sequence.append(&mut self.waiting.by_time);
        }
        // Serving a read may change the set, or leave the read in it.
        let mut cursor = 0;
        while let Some(read) = self.waiting.by_sequence.range(cursor..).next().copied() {
            cursor = read + 1;
            self.serve_read(node, leader.as_deref_mut(), read);
        }
    }

    /// Answers the reads that have waited until the client at a link had taken earlier results.
    pub(crate) fn serve_link(&mut self, node: &mut Node, leader: Option<&mut Leader>, link: LinkId) {
        self.waiting.take_up(link);
        self.serve_all(node, leader);
    }

    /// Answers the reads that wait for a fresh time, if their session is closing.
    pub(crate) fn serve_closing(&mut self, node: &mut Node, leader: &mut Leader) {
        if !self.waiting.by_time.is_empty() {
            self.waiting.by_sequence.append(&mut self.waiting.by_time);
            self.serve_all(node, Some(leader));
        }
    }

    /// Answers a query whose index is applied, unless it has to wait for something else.
    pub(crate) fn serve_read(&mut self, node: &mut Node, leader: Option<&mut Leader>, read: u64) {
        let Some(waiting) = self.waiting.get_mut(read) else { return };
        let Read { link, session, header, .. } = waiting.read;
        let Some(info) = node.table.session(session) else {
            self.take_read(node, read);
            return node.respond(link, ClientResponse::Ended { session, reason: EndReason::Unknown });
        };
        if info.last_sequence < header.after_sequence {
            // The query must see a command of its session that is not applied yet.
            node.stats.reads_waited += u64::from(!waiting.waits_for_sequence);
            waiting.waits_for_sequence = true;
            return;
        }
        if node.is_congested(link) {
            return self.waiting.set_aside(link, read);
        }
        let lease_until = node.raft.as_ref().and_then(atomix_raft::Raft::lease_until);
        let not_after = lease_until.filter(|until| waiting.lease && node.now <= *until);
        if waiting.lease && not_after.is_none() {
            // The read waited for longer than the lease lasts.
            node.stats.reads_too_late += 1;
            self.waiting.unconfirm(read);
            return self.confirm_by_round(node, read);
        }
        // The rules are those of the state that the answer shows.
        let query = waiting.read.query.clone();
        if access::authorize(node, link, Action::Query(session, &query)).is_err() {
            self.take_read(node, read);
            let reason =
                if node.links.knows_access(link) { NotAnswered::Forbidden } else { NotAnswered::Busy };
            return refuse(node, link, header.ticket, reason);
        }
        let (index, time) = node.table.applied();
        let body = match Delivered::decode(&query) {
            Some(Delivered { index }) => {
                // Only a leader knows what clients have acknowledged.
                let Some(leader) = leader else { return self.fail(node, &[read]) };
                if let Some(held) = leader.hold(&node.table, index) {
                    // Queries that have timed out are dropped, so that retries don't make the list grow.
                    held.reads.retain(|other| self.waiting.is_waiting(*other) && *other != read);
                    held.reads.push(read);
                    self.waiting.by_sequence.remove(&read);
                    return;
                }
                Delivered::answer()
            }
            None if let Some(query) = overview::Query::decode(&query) => {
                let Some(leader) = leader else { return self.fail(node, &[read]) };
                query.answer(node, leader, link, session)
            }
            None if let Some(FindKind { kind }) = FindKind::decode(&query) => {
                FindKind::answer(node.levels.state_of(&kind))
            }
            None if leader.is_some_and(|leader| leader.delays_reads(node) && !leader.is_closing(session)) => {
                self.waiting.by_sequence.remove(&read);
                self.waiting.by_time.insert(read);
                return;
            }
            None => {
                let cx = QueryContext { index, time, session, levels: node.table.levels() };
                ReplyTooLarge::limit(node.machine.query(&cx, &query), node.options.reply_bytes)
            }
        };
        let header = AnswerHeader { ticket: header.ticket, index, event_index: info.needed_event };
        self.send_answer(node, read, header, body, not_after);
    }

    /// Ends a read with its answer. An answer that relies on the lease must leave by `not_after`.
    fn send_answer(
        &mut self,
        node: &mut Node,
        read: u64,
        header: AnswerHeader,
        body: Bytes,
        not_after: Option<LocalTime>,
    ) {
        let Some(read) = self.take_read(node, read) else { return };
        let (link, bytes) = (read.link, body.len());
        let answer = ClientResponse::Answer(header, body);
        node.stats.queries_answered += 1;
        match not_after {
            Some(not_after) => {
                node.stats.reads_by_lease += 1;
                let frame = Frame::Response(answer).encode(GroupId::DEFAULT);
                node.push(Output::Answer { link, frame, not_after, read });
            }
            None => node.respond(link, answer),
        }
        node.count_result(link, bytes);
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
