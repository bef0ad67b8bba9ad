//! Sends large results only as fast as their client takes them (S15).
//!
//! A thousand small requests can have a gigabyte of results. If the server sent them all at once, it would
//! close the link for the bytes that wait. So the server sends a ping behind its results. Clients of all
//! releases answer it, and so confirm those results.

use std::collections::BTreeMap;

use atomix_protocol::client::{ClientResponse, ReplyHeader};
use atomix_protocol::codec::Frame;
use atomix_protocol::limits::RESULT_BYTES_IN_FLIGHT;
use atomix_protocol::{LinkId, Sequence};
use bytes::Bytes;

use super::Node;

/// A ping follows after this many bytes. The answer then usually arrives before the server has to wait for
/// it.
const PING_EVERY: u64 = RESULT_BYTES_IN_FLIGHT / 4;
/// Shorter replies never wait. A whole window of them is small.
const LARGE_REPLY_BYTES: usize = 1 << 10;

/// The results on one link. The counts are bytes since the link was accepted.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    sent: u64,
    /// Bytes that were sent before the last ping. The ping carries this count.
    pinged: u64,
    confirmed: u64,
    /// Replies that wait. They share their bodies with the session table.
    replies: BTreeMap<Sequence, (ReplyHeader, Bytes)>,
}

impl Pacing {
    fn is_full(&self) -> bool {
        self.sent - self.confirmed >= RESULT_BYTES_IN_FLIGHT
    }
}

impl Node {
    /// Returns whether the queries of a link must wait until its client has taken earlier results.
    pub(crate) fn is_congested(&self, id: LinkId) -> bool {
        self.links.client(id).is_some_and(|client| client.pacing.is_full())
    }

    /// Sends the reply to a command, now or when the client has taken earlier results.
    pub(crate) fn send_reply(&mut self, id: LinkId, header: ReplyHeader, body: Bytes) {
        let bytes = body.len();
        if bytes < LARGE_REPLY_BYTES {
            return self.respond(id, ClientResponse::Reply(header, body));
        }
        let window = self.options.window;
        let Some(client) = self.links.client_mut(id) else { return };
        if !client.pacing.is_full() {
            self.respond(id, ClientResponse::Reply(header, body));
            return self.count_result(id, bytes);
        }
        client.pacing.replies.insert(header.sequence, (header, body));
        // A correct client lacks at most one window of replies.
        if client.pacing.replies.len() as u64 > window {
            client.pacing.replies.pop_first();
        }
    }

    /// Counts a result that was just sent.
    pub(crate) fn count_result(&mut self, id: LinkId, bytes: usize) {
        let Some(client) = self.links.client_mut(id) else { return };
        let pacing = &mut client.pacing;
        pacing.sent += bytes as u64;
        if pacing.sent - pacing.pinged >= PING_EVERY {
            pacing.pinged = pacing.sent;
            let ping = Frame::Ping(pacing.sent);
            self.send(id, &ping);
        }
    }

    /// Takes a client's answer to a ping, and sends the replies that have waited for it.
    pub(crate) fn confirm_results(&mut self, id: LinkId, count: u64) {
        let Some(client) = self.links.client_mut(id) else { return };
        // A client can't confirm more than the last ping has named.
        client.pacing.confirmed = count.clamp(client.pacing.confirmed, client.pacing.pinged);
        while let Some(client) = self.links.client_mut(id).filter(|client| !client.pacing.is_full())
            && let Some((_, (header, body))) = client.pacing.replies.pop_first()
        {
            self.send_reply(id, header, body);
        }
    }
}
