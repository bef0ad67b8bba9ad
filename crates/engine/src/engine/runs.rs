//! Handles commands and queries in *runs*, which are sequences of them that arrive together on one
//! connection.
//!
//! No entry is applied during a run, so checks that apply to all of its requests are made only once.

use atomix_protocol::LinkId;
use atomix_protocol::client::{ClientRequest, ClientResponse, NotAnswered};
use atomix_protocol::codec::is_call;
use atomix_session::Action;
use bytes::Bytes;

use super::Engine;
use crate::admission::access;
use crate::admission::conditions::Conditions;
use crate::reads::waiting::Read;
use crate::reports::overview;

pub(super) const NO_SESSION: &str = "no session is attached to this link";

impl Engine {
    pub(super) fn on_frames(&mut self, id: LinkId, frames: Vec<Bytes>) {
        let mut frames = frames.into_iter();
        while frames.len() > 0 && !self.node.stopped {
            let is_client = self.node.links.client(id).is_some();
            let calls = frames.as_slice().iter().take_while(|frame| is_client && is_call(frame)).count();
            if calls > 0 {
                // A run stops early only if its connection is closed, in which case the remaining frames are
                // ignored anyway.
                self.on_run(id, frames.by_ref().take(calls));
            } else if let Some(frame) = frames.next() {
                self.on_frame(id, &frame);
            }
            self.follow_up();
        }
    }

    /// Counts a client's request and checks that it is authorized. If it isn't, closes the connection and
    /// returns `false`.
    ///
    /// `calls` is the number of commands and queries, or zero for any other request.
    pub(super) fn admit(&mut self, id: LinkId, calls: usize, action: Action<'_>) -> bool {
        let node = &mut self.node;
        let Some(client) = node.links.client_mut(id) else { return false };
        let session = client.session;
        if let Some(count) = client.count(node.now, calls as u64) {
            node.end_quiet();
            overview::report_queries(node, self.leader.as_mut(), count);
        }
        if let Err(denial) = access::authorize(node, id, action) {
            access::deny(node, id, denial);
            return false;
        }
        // Every request from an attached session shows that its client is alive, just as a keep-alive does.
        if let Some((leader, session)) = self.leader.as_mut().zip(session) {
            leader.record_contact(node, session, None);
        }
        true
    }

    fn on_run(&mut self, id: LinkId, run: impl ExactSizeIterator<Item = Bytes>) {
        if !self.admit(id, run.len(), Action::Connect) {
            return;
        }
        let node = &mut self.node;
        let Some(link) = node.links.link_mut(id) else { return };
        link.unanswered = 0;
        let Some(client) = node.links.client(id) else { return };
        let (session, reader, detached) =
            (client.session, client.session.or(client.reads_as), client.detached);
        let mut conditions = Conditions::of(node, id);
        for frame in run {
            node.count_request(id, reader, &frame);
            match ClientRequest::decode(frame) {
                Ok(ClientRequest::Command(payload))
                    if let Some((leader, session)) = self.leader.as_mut().zip(session) =>
                {
                    leader.command(node, &mut conditions, session, payload);
                }
                Ok(ClientRequest::Query(header, query)) if let Some(session) = reader => {
                    node.end_quiet();
                    self.reads.query(node, &conditions, Read { link: id, session, header, query });
                }
                // The client sent this before it learned that its session was detached from the connection.
                Ok(ClientRequest::Query(header, _)) if detached => {
                    let reason = NotAnswered::Redirect(node.leader_address());
                    node.respond(id, ClientResponse::NotAnswered { ticket: header.ticket, reason });
                }
                Ok(_) if detached => {}
                Ok(_) => node.refuse_and_close(id, NO_SESSION),
                Err(error) => node.reject(id, format!("a frame that can't be read: {error}")),
            }
            if !node.links.closed.is_empty() && node.links.link(id).is_none() {
                return;
            }
        }
    }
}
