//! A read whose turn has come: the last checks, the queries that the engine answers itself, and the answer.

use atomix_protocol::client::{AnswerHeader, ClientResponse, EndReason, NotAnswered};
use atomix_protocol::codec::Frame;
use atomix_protocol::question::{Delivered, FindKind};
use atomix_protocol::{GroupId, LocalTime, Term};
use atomix_session::Action;
use bytes::Bytes;

use super::waiting::Read;
use super::{Reads, refuse};
use crate::leader::Leader;
use crate::node::Node;
use crate::output::Output;
use crate::{access, overview};

/// A read that is being answered. It waits no longer, so it has no timeout, and outlasts the leadership.
pub(crate) struct Query {
    pub(crate) read: Read,
    header: AnswerHeader,
    /// The term and the end of the lease, if only that allows the answer.
    lease: Option<(Option<Term>, LocalTime)>,
}

impl Reads {
    /// Begins to answer a read whose index is applied. Returns it if the state machine must answer. Otherwise
    /// it has ended, or waits for something else.
    pub(crate) fn begin(&mut self, node: &mut Node, leader: Option<&mut Leader>, read: u64) -> Option<Query> {
        let (header, lease) = self.check(node, read)?;
        let Read { link, session, query, .. } = self.waiting.get_mut(read)?.read.clone();
        let body = if let Some(Delivered { index }) = Delivered::decode(&query) {
            // Only a leader knows what clients have acknowledged.
            let leader = self.require_leader(node, leader, read)?;
            if let Some(held) = leader.hold(&node.table, index) {
                // Queries that have timed out are dropped, so that retries don't make the list grow.
                held.reads.retain(|other| self.waiting.is_waiting(*other) && *other != read);
                held.reads.push(read);
                return None;
            }
            Some(Delivered::answer())
        } else if let Some(query) = overview::Query::decode(&query) {
            let leader = self.require_leader(node, leader, read)?;
            Some(query.answer(node, leader, link, session))
        } else if let Some(FindKind { kind }) = FindKind::decode(&query) {
            Some(FindKind::answer(node.levels.state_of(&kind)))
        } else if leader.is_some_and(|leader| leader.delays_reads(node)) {
            self.waiting.by_time.insert(read);
            return None;
        } else {
            None
        };
        let lease = lease.map(|until| (node.leads_in, until));
        let query = Query { read: self.take_read(node, read)?, header, lease };
        let Some(body) = body else { return Some(query) };
        query.answer(node, body);
        None
    }

    fn require_leader<'a>(
        &mut self,
        node: &mut Node,
        leader: Option<&'a mut Leader>,
        read: u64,
    ) -> Option<&'a mut Leader> {
        if leader.is_none() {
            self.fail(node, &[read]);
        }
        leader
    }

    /// Returns the header of the answer, and the end of the lease if the read relies on one. `None` if the read
    /// can't be answered now.
    fn check(&mut self, node: &mut Node, read: u64) -> Option<(AnswerHeader, Option<LocalTime>)> {
        let waiting = self.waiting.get_mut(read)?;
        let Read { link, session, header, .. } = waiting.read;
        let Some(info) = node.table.session(session) else {
            self.take_read(node, read);
            node.respond(link, ClientResponse::Ended { session, reason: EndReason::Unknown });
            return None;
        };
        if info.last_sequence < header.after_sequence {
            // The query must see a command of its session that is not applied yet.
            node.stats.reads_waited += 1;
            self.waiting.by_sequence.insert(read);
            return None;
        }
        if node.is_congested(link) {
            self.waiting.set_aside(link, read);
            return None;
        }
        let lease_until = node.raft.as_ref().and_then(atomix_raft::Raft::lease_until);
        let not_after = lease_until.filter(|until| waiting.lease && node.now <= *until);
        if waiting.lease && not_after.is_none() {
            // The read waited for longer than the lease lasts.
            node.stats.reads_too_late += 1;
            self.waiting.unconfirm(read);
            self.confirm_by_round(node, read);
            return None;
        }
        // The rules are those of the state that the answer shows.
        if access::authorize(node, link, Action::Query(session, &waiting.read.query)).is_err() {
            self.take_read(node, read);
            let reason =
                if node.links.knows_access(link) { NotAnswered::Forbidden } else { NotAnswered::Busy };
            refuse(node, link, header.ticket, reason);
            return None;
        }
        let (index, _) = node.table.applied();
        Some((AnswerHeader { ticket: header.ticket, index, event_index: info.needed_event }, not_after))
    }
}

impl Query {
    /// Sends the answer. One that relies on the lease must leave before its end.
    pub(crate) fn answer(self, node: &mut Node, body: Bytes) {
        let Query { read, header, lease } = self;
        let (link, bytes) = (read.link, body.len());
        let answer = ClientResponse::Answer(header, body);
        node.stats.queries_answered += 1;
        match lease {
            Some((term, until)) => {
                // Heartbeats renew the lease during a slow query. Otherwise it would have to run twice.
                let renewed = node.raft.as_ref().and_then(atomix_raft::Raft::lease_until);
                let not_after = renewed.filter(|_| node.leads_in == term).unwrap_or(until);
                node.stats.reads_by_lease += 1;
                let frame = Frame::Response(answer).encode(GroupId::DEFAULT);
                node.push(Output::Answer { link, frame, not_after, read });
            }
            None => node.respond(link, answer),
        }
        node.count_result(link, bytes);
    }

    /// Tells the client that the query does not return.
    pub(crate) fn abandon(self, node: &mut Node) {
        let reason = format!("its code has not returned within {:?}", node.options.resource_timeout);
        if let Some(body) = node.outline.stand_in.as_ref().map(|stand_in| stand_in.failed_answer(&reason)) {
            node.respond(self.read.link, ClientResponse::Answer(self.header, body));
        }
    }
}
