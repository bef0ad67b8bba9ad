//! Sends large results only as fast as the client reads them (S15).
//!
//! A thousand small requests can produce a gigabyte of results. Sending all of that at once would overflow
//! the connection's buffer and get the connection closed. The server therefore inserts pings between its
//! results. Clients of every release respond to a ping, which confirms that they read the results before it.

use std::collections::BTreeMap;

use atomix_protocol::client::{ClientResponse, ReplyHeader};
use atomix_protocol::codec::Frame;
use atomix_protocol::limits::RESULT_BYTES_IN_FLIGHT;
use atomix_protocol::{LinkId, Sequence};
use bytes::Bytes;

use super::Node;

/// The number of bytes between pings. This is small enough that the response usually arrives before the
/// server has to wait for it.
const PING_EVERY: u64 = RESULT_BYTES_IN_FLIGHT / 4;
/// Command responses below this size are never delayed, because even a whole window of them is small.
const LARGE_REPLY_BYTES: usize = 1 << 10;

/// Flow control for the results on one connection. The counters are in bytes since the connection was
/// accepted.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    sent: u64,
    /// The value of `sent` at the time of the last ping, which carries this value.
    pinged: u64,
    confirmed: u64,
    /// The delayed command responses. They share their bodies with the session table, so they use little
    /// extra memory.
    replies: BTreeMap<Sequence, (ReplyHeader, Bytes)>,
}

impl Pacing {
    fn is_full(&self) -> bool {
        self.sent - self.confirmed >= RESULT_BYTES_IN_FLIGHT
    }
}

impl Node {
    /// Returns whether a connection's queries must wait until the client has read earlier results.
    pub(crate) fn is_congested(&self, id: LinkId) -> bool {
        self.links.client(id).is_some_and(|client| client.pacing.is_full())
    }

    /// Sends the response to a command, or delays it until the client has read earlier results.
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
        // A well-behaved client never waits for more than one window of responses.
        if client.pacing.replies.len() as u64 > window {
            client.pacing.replies.pop_first();
        }
    }

    /// Counts a result that was just sent, and sends a ping if one is due.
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

    /// Handles a client's response to a ping, and sends as many delayed responses as now fit.
    pub(crate) fn confirm_results(&mut self, id: LinkId, count: u64) {
        let Some(client) = self.links.client_mut(id) else { return };
        // A client can't confirm more bytes than the last ping stated.
        client.pacing.confirmed = count.clamp(client.pacing.confirmed, client.pacing.pinged);
        while let Some(client) = self.links.client_mut(id).filter(|client| !client.pacing.is_full())
            && let Some((_, (header, body))) = client.pacing.replies.pop_first()
        {
            self.send_reply(id, header, body);
        }
    }
}
