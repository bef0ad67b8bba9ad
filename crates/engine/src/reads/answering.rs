//! The last step of a read: makes the final checks and sends the response.
//!
//! Most queries are passed to the state machine, but the engine answers a few itself.

use atomix_protocol::client::{AnswerHeader, ClientResponse, Consistency, EndReason, NotAnswered};
use atomix_protocol::codec::Frame;
use atomix_protocol::question::{Delivered, FindKind};
use atomix_protocol::{LocalTime, Term, tags};
use atomix_raft::Raft;
use atomix_session::Action;
use bytes::Bytes;

use super::waiting::{Read, WaitingRead};
use super::{Reads, refuse};
use crate::admission::access;
use crate::leader::{Leader, logged_time};
use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::Output;
use crate::reports::overview;

/// A read that is being answered. It is no longer waiting, so it can't time out and isn't redirected if this
/// server steps down.
pub(crate) struct Query {
    pub(crate) read: Read,
    header: AnswerHeader,
    /// If the read relies on the leader's lease, the term of that lease and when it expires.
    lease: Option<(Option<Term>, LocalTime)>,
}

impl Reads {
    /// Starts answering a read whose required index has been applied.
    ///
    /// Returns the query if the state machine has to answer it. Returns `None` if the read was answered,
    /// rejected or redirected here, or if it has to wait for something else.
    pub(crate) fn begin(
        &mut self,
        node: &mut Node,
        state: HasState,
        leader: Option<&mut Leader>,
        waiting: WaitingRead,
    ) -> Option<Query> {
        let Read { link, session, header: asked, .. } = waiting.read;
        let Some(info) = node.table.get(state).session(session) else {
            self.end(node, waiting);
            node.respond(link, ClientResponse::Ended { session, reason: EndReason::Unknown });
            return None;
        };
        if info.last_sequence < asked.after_sequence {
            // The query must see one of its session's commands that hasn't been applied yet.
            node.stats.reads_waited += 1;
            self.waiting.by_sequence.push(waiting);
            return None;
        }
        let not_after = node.raft.as_ref().filter(|_| waiting.lease).and_then(Raft::lease_until);
        if waiting.lease && not_after.is_none_or(|until| until < node.now) {
            // The lease expired while the read was waiting.
            self.confirm_again(node, waiting);
            return None;
        }
        // Check permissions only now, so that the ACL rules come from the same state as the response (A1).
        let action = Action::Query(session, &waiting.read.query);
        if node.rules().is_some() && access::authorize(node, link, action).is_err() {
            self.end(node, waiting);
            refuse(node, link, asked.ticket, NotAnswered::Forbidden);
            return None;
        }
        let (waiting, body) = self.prepare(node, state, leader, waiting)?;
        let index = node.table.get(state).applied_number();
        let header = AnswerHeader { ticket: asked.ticket, index, event_index: info.needed_event };
        let lease = not_after.map(|until| (node.leads_in, until));
        let query = Query { read: self.end(node, waiting), header, lease };
        let Some(body) = body else { return Some(query) };
        query.answer(node, body);
        None
    }

    /// Returns the read if it can be answered now, along with the response if the engine produces it.
    /// Otherwise, makes the read wait again or redirects it to the leader.
    fn prepare(
        &mut self,
        node: &mut Node,
        state: HasState,
        leader: Option<&mut Leader>,
        waiting: WaitingRead,
    ) -> Option<(WaitingRead, Option<Bytes>)> {
        let Read { link, session, header, ref query } = waiting.read;
        let body = match (EngineQuery::decode(query), leader) {
            (Some(EngineQuery::Kind(FindKind { kind })), _) => {
                Some(FindKind::answer(node.levels.state_of(&kind)))
            }
            (Some(EngineQuery::Overview(query)), Some(leader)) => {
                Some(query.answer(node, state, leader, link, session))
            }
            (Some(EngineQuery::Delivered(Delivered { index })), Some(leader)) => {
                if let Some(held) = leader.hold(node.table.get(state), index) {
                    // Remove queries that timed out, so that retries don't keep growing the list.
                    held.reads.retain(|other| self.waiting.held.contains_key(other));
                    held.reads.push(waiting.number);
                    self.waiting.held.insert(waiting.number, waiting);
                    return None;
                }
                Some(Delivered::answer())
            }
            (None, Some(leader)) => {
                if leader.delays_reads(node) {
                    self.waiting.by_time.push(waiting);
                    return None;
                }
                None
            }
            // A read that isn't linearizable can proceed, because `is_fresh` already checked the age of the
            // logged time when the read arrived.
            (None, None) if header.consistency != Consistency::Linearizable || is_time_fresh(node) => None,
            // Redirect everything else. Only the leader has the information to answer the remaining engine
            // queries, and only the leader can log a time entry.
            (_, None) => {
                self.redirect(node, waiting);
                return None;
            }
        };
        Some((waiting, body))
    }
}

fn is_time_fresh(node: &Node) -> bool {
    logged_time::age(node) <= logged_time::MAX_AGE
}

/// A query that the engine answers without calling the state machine.
enum EngineQuery {
    Delivered(Delivered),
    Overview(overview::Query),
    Kind(FindKind),
}

impl EngineQuery {
    fn decode(query: &Bytes) -> Option<Self> {
        match *query.first()? {
            tags::DELIVERED => Delivered::decode(query).map(EngineQuery::Delivered),
            tags::FIND_KIND => FindKind::decode(query).map(EngineQuery::Kind),
            tags::LIST_SESSIONS | tags::LIST_PARTICIPANTS => {
                overview::Query::decode(query).map(EngineQuery::Overview)
            }
            _ => None,
        }
    }
}

impl Query {
    /// Sends the response. If the read relies on the lease, the driver sends the response only if the lease
    /// is still valid.
    pub(crate) fn answer(self, node: &mut Node, body: Bytes) {
        let Query { read, header, lease } = self;
        let (link, bytes) = (read.link, body.len());
        let answer = ClientResponse::Answer(header, body);
        node.stats.queries_answered += 1;
        match lease {
            Some((term, until)) => {
                // Heartbeats may have renewed the lease during a slow query. Use the new expiry if the term
                // is unchanged, so that the query doesn't have to run again.
                let renewed = node.raft.as_ref().and_then(Raft::lease_until);
                let not_after = renewed.filter(|_| node.leads_in == term).unwrap_or(until);
                node.stats.reads_by_lease += 1;
                let frame = node.encode(link, &Frame::Response(answer));
                node.push(Output::Answer { link, frame, not_after, read });
            }
            None => node.respond(link, answer),
        }
        node.count_result(link, bytes);
    }

    /// Sends the client an error because its query is hung (W2).
    pub(crate) fn abandon(self, node: &mut Node) {
        let reason = format!("its code did not return within {:?}", node.options.resource_timeout);
        if let Some(body) = node.outline.stand_in.as_ref().map(|stand_in| stand_in.failed_answer(&reason)) {
            node.respond(self.read.link, ClientResponse::Answer(self.header, body));
        }
    }
}
