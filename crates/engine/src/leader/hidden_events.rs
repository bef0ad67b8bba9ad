//! Keeps the events of a message bus from a watcher that lacks the `write` permission (A9).
//!
//! Such a client receives empty events instead, which tell it that it has missed some. It then tries to watch
//! again, and the servers reject that. The log isn't involved, because permissions also depend on the
//! leader's own list of superusers.

use std::collections::BTreeMap;

use atomix_protocol::LinkId;
use atomix_protocol::client::EventHeader;
use bytes::Bytes;

use crate::admission::access;
use crate::node::Node;

/// Empties those events of one log entry that the client on connection `id` may not see.
pub(super) fn blank(node: &Node, id: LinkId, header: EventHeader, bodies: Bytes) -> (EventHeader, Bytes) {
    if node.rules().is_none() {
        return (header, bodies);
    }
    let client = access::name_at(node, id);
    let Some(rules) = access::rules_for(node, client) else { return (header, bodies) };
    if !header.parts.iter().any(|(instance, _)| rules.hides_events(client, *instance)) {
        return (header, bodies);
    }
    let mut rest = bodies;
    let all: Vec<Bytes> = header.bodies.iter().map(|length| rest.split_to(*length as usize)).collect();
    // Events may share a body, so copy each visible body once. The hidden events share an empty one.
    let mut kept = vec![Bytes::new()];
    let mut positions = BTreeMap::new();
    let mut parts = header.parts;
    for (instance, body) in &mut parts {
        let visible = all.get(*body as usize).filter(|_| !rules.hides_events(client, *instance));
        *body = visible.map_or(0, |bytes| {
            *positions.entry(*body).or_insert_with(|| {
                kept.push(bytes.clone());
                kept.len() as u32 - 1
            })
        });
    }
    let lengths = kept.iter().map(|body| body.len() as u32).collect();
    (EventHeader { bodies: lengths, parts, ..header }, kept.concat().into())
}
