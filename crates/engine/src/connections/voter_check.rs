//! Checks a client's permissions on a reserve member (A8).
//!
//! A reserve member has no copy of the state, or an outdated one, so it doesn't know the ACL rules and
//! tokens. It starts a relay to a voter, forwards the client's handshake, and admits the client only if the
//! voter does.
//!
//! Operators also need a status while the voters are down. If no voter responds, the last verdict about the
//! client's name therefore applies. If there is none, the client is admitted as *unconfirmed*, and learns
//! nothing about the rest of the cluster.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::LinkId;
use atomix_protocol::access::Denial;
use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use atomix_protocol::status::Status;
use bytes::Bytes;

use super::handshake;
use crate::admission::access;
use crate::admission::origin::TransportIdentity;
use crate::node::Node;
use crate::node::links::VoterCheck;
use crate::output::Output;

/// How long a client with a known name waits for a verdict. This is shorter than the timeouts with which
/// tools ask for a status.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// How long an unconfirmed client keeps its connection. A client that polls the status then connects again,
/// and gets another check.
const UNCONFIRMED_FOR: Duration = Duration::from_secs(5);
/// The maximum number of names whose verdicts are remembered.
const MAX_VERDICTS: usize = 1_024;

/// Explains why an unconfirmed client doesn't get what it asked for.
pub(crate) const NO_VERDICT: &str =
    "this reserve member can't reach a voter to check your permissions, so it reports only its own identity";

/// Returns whether this server must ask a voter who owns the token of the client on connection `id`.
pub(super) fn is_needed_for_token(node: &Node, id: LinkId) -> bool {
    let Some(origin) = node.links.link(id).map(|link| &link.origin) else { return false };
    let depends_on_token = matches!(origin.token, Some((_, None)))
        && !matches!(origin.transport_identity, TransportIdentity::Server(_));
    depends_on_token && node.is_reserve() && node.rules().is_none()
}

/// Returns whether this server must ask a voter about a client that it would otherwise admit.
pub(super) fn is_needed_for_name(node: &Node, id: LinkId) -> bool {
    node.is_reserve() && !access::is_exempt(node, access::name_at(node, id))
}

/// Returns the part of a status that an unconfirmed client may see.
pub(crate) fn own_identity(status: Status) -> Status {
    let Status { server, incarnation, cluster, address, client_address, role, .. } = status;
    let notice = NO_VERDICT.into();
    Status { server, incarnation, cluster, address, client_address, role, notice, ..Status::default() }
}

/// Whether a voter admitted each client name the last time that this server asked.
#[derive(Debug, Default)]
pub(super) struct Verdicts(BTreeMap<String, bool>);

impl Verdicts {
    /// Handles the voter's response to the client's handshake. `call` is the connection to the voter.
    ///
    /// If the response isn't a verdict, closing `call` has the same effect as a voter that doesn't respond.
    pub(super) fn on_response(&mut self, node: &mut Node, call: LinkId, client: LinkId, bytes: &Bytes) {
        let Some(link) = node.links.link_mut(client) else { return node.close(call) };
        let is_for_token = link.voter_check != VoterCheck::Pending;
        let frame = Frame::decode(bytes);
        // The voter's rules may be out of date, so its refusal must not replace an earlier verdict.
        let is_doubtful = matches!(frame, Ok(Frame::Refusal(_)));
        let is_admitted = match frame {
            Ok(Frame::Hello(_)) => true,
            Ok(Frame::Refusal(_) | Frame::Response(ClientResponse::Denied(_))) if is_for_token => false,
            Ok(Frame::Refusal(refusal)) if refusal.detail.contains(Denial::UNCONFIRMED) => false,
            Ok(Frame::Response(ClientResponse::Denied(denial))) if !matches!(denial, Denial::Limit(_)) => {
                false
            }
            _ => return node.close(call),
        };
        link.voter_check = VoterCheck::Settled;
        if let Some((_, name @ None)) = &mut link.origin.token {
            // The voter doesn't reveal the client's name. Use the host as a placeholder, which no ACL rule
            // can match.
            *name = Some(link.origin.host.clone());
        } else if !is_doubtful || !self.0.contains_key(access::name_at(node, client)) {
            self.remember(access::name_at(node, client), is_admitted);
        }
        if is_admitted {
            handshake::admit_client(node, client);
        } else {
            node.push(Output::Send(client, bytes.clone()));
            node.close(client);
        }
        node.close(call);
    }

    fn remember(&mut self, name: &str, is_admitted: bool) {
        if self.0.len() >= MAX_VERDICTS && !self.0.contains_key(name) {
            self.0.pop_first();
        }
        self.0.insert(name.into(), is_admitted);
    }

    /// Decides about a client with a known name if no voter responded.
    pub(super) fn decide_alone(&self, node: &mut Node, id: LinkId) {
        // Outdated rules are as good as an earlier verdict, and the client has already passed them.
        let verdict = self.0.get(access::name_at(node, id)).copied().or(node.rules().map(|_| true));
        let Some(link) = node.links.link_mut(id) else { return };
        link.voter_check = if verdict.is_some() { VoterCheck::Settled } else { VoterCheck::Unconfirmed };
        if verdict == Some(false) {
            let denial = if link.origin.name().is_some() { Denial::Forbidden } else { Denial::Anonymous };
            node.stats.denied += 1;
            access::report_denial(node, id, denial);
            return access::deny(node, id, denial);
        }
        handshake::admit_client(node, id);
        if verdict.is_none() && node.links.link(id).is_some() {
            node.links.set_deadline(id, Some(node.now + UNCONFIRMED_FOR));
        }
    }
}
