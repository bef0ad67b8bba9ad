//! Formats messages, disk writes and other outputs for the trace. Uncommon ones just use their `Debug`
//! output.

use std::fmt::Debug;
use std::time::Duration;

use atomix_engine::{Notice, Output};
use atomix_protocol::change::Change;
use atomix_protocol::client::{ClientRequest, ClientResponse, ManageAction, ManageOutcome};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::{AppendEntries, AppendOutcome, InstallSnapshot, PeerMessage};
use atomix_protocol::{
    Address, Configuration, Entry, HardState, LinkId, Member, MemberKind, ServerId, WriteBatch,
};
use atomix_session::core::Output as ClientOutput;
use atomix_session::{Outcome, SessionError};
use bytes::Bytes;

use crate::sim::devices::network::{Delivery, Node};
use crate::sim::nodes::raft_only::ServerOutput;
use crate::sim::nodes::server::{id_of, server_at};
use crate::sim::nodes::storage_threads::DiskContent;
use crate::sim::run::settings::{Settings, Time};
use crate::sim::run::world::World;
use crate::sim::trace::Actor;

/// Explains the notation of `EntryId`, which also occurs in texts of the product.
pub(crate) const ENTRY_NOTATION: &str = "6@1 is the entry with index 6 and term 1";

/// Limit of characters for the `Debug` text of a message.
const LONGEST: usize = 160;

/// Returns a time in a form whose `Debug` text has a unit.
pub(crate) fn span(time: Time) -> Duration {
    Duration::from_micros(time)
}

/// Joins texts with commas.
pub(crate) fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "none".into() } else { items.join(", ") }
}

fn brief(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// The size and the timeouts of the cluster.
pub(crate) fn settings(settings: &Settings) -> String {
    let Settings { servers, clients, heartbeat, election_timeout: (shortest, longest), promise, .. } =
        settings;
    let nodes =
        format!("servers: {servers}, spare servers: {}, clients: {clients}", settings.operator.spares);
    let crowd = settings.additions.crowd;
    let nodes = if crowd == 0 { nodes } else { format!("{nodes} and a crowd of {crowd}") };
    let lease = if promise.is_zero() { "no lease".into() } else { format!("lease {promise:?}") };
    format!("{nodes}; heartbeat {heartbeat:?}, election timeout {shortest:?} to {longest:?}, {lease}")
}

/// Names the server that has this id. A server that joins gets an id that differs from its number.
pub(crate) fn member(world: &World, id: ServerId) -> String {
    match world.servers.iter().position(|server| server.id == Some(id)) {
        Some(server) => Actor::Server(server).to_string(),
        None => format!("member {id}"),
    }
}

/// The members of a configuration by kind, with their ids.
pub(crate) fn members(configuration: &Configuration) -> String {
    let mut groups = Vec::new();
    for (kind, name) in [
        (MemberKind::Voter, "voters"),
        (MemberKind::Learner, "learners"),
        (MemberKind::Reserve, "reserves"),
        (MemberKind::Leaving, "leaving"),
    ] {
        let members = configuration.members.iter().filter(|member| member.kind == kind);
        let names: Vec<String> = members.map(member_and_server).collect();
        if !names.is_empty() {
            groups.push(format!("{name} {}", list(names)));
        }
    }
    if let Some(outgoing) = &configuration.outgoing_voters {
        groups.push(format!("joint with the old voters {}", list(outgoing)));
    }
    format!("configuration {} ({})", configuration.index, groups.join("; "))
}

fn member_and_server(member: &Member) -> String {
    match server_at(&member.peer_address) {
        Some(server) if id_of(server) != member.id => format!("{} on {}", member.id, Actor::Server(server)),
        _ => member.id.to_string(),
    }
}

/// Names the other end of a connection.
pub(crate) fn peer(world: &World, node: Node, link: LinkId) -> String {
    match world.network.other_end(node, link) {
        Some(other) => world.actor(other).to_string(),
        None => format!("the closed link {link}"),
    }
}

/// An event of a node's connection.
pub(crate) fn delivery(world: &World, node: Node, delivery: &Delivery) -> String {
    match delivery {
        Delivery::Dialed(link) => format!("is connected to {} on link {link}", peer(world, node, *link)),
        Delivery::Accepted(_) => "accepts a connection".into(),
        Delivery::Closed(link) => format!("loses link {link}"),
        Delivery::Frame(link, bytes) => {
            format!("receives from {}: {}", peer(world, node, *link), frame(bytes))
        }
    }
}

fn frame(bytes: &Bytes) -> String {
    match Frame::decode(bytes) {
        Ok(Frame::Peer(peer_message)) => message(&peer_message),
        Ok(Frame::Request(ClientRequest::Command(body))) => format!("Command of {} bytes", body.len()),
        Ok(Frame::Request(ClientRequest::Query(header, _))) => {
            format!("Query {}, {:?}", header.ticket, header.consistency)
        }
        Ok(Frame::Request(ClientRequest::Introduction(client))) => format!("Introduction of {client}"),
        Ok(Frame::Request(request)) => brief(&request),
        Ok(Frame::Response(ClientResponse::Reply(header, _))) => format!("Reply with {header:?}"),
        Ok(Frame::Response(ClientResponse::Answer(header, _))) => format!("Answer with {header:?}"),
        Ok(Frame::Response(ClientResponse::Event(header, _))) => format!("Event of index {}", header.index),
        Ok(Frame::Response(response)) => brief(&response),
        Ok(Frame::Server(message)) => brief(&message),
        Ok(other) => brief(&other),
        Err(_) => format!("a corrupt frame of {} bytes", bytes.len()),
    }
}

/// A message of Raft.
pub(crate) fn message(message: &PeerMessage) -> String {
    let vote = |granted| if granted { "granted" } else { "refused" };
    match message {
        PeerMessage::PreVote(ask) => format!("PreVote for term {}, last entry {}", ask.term, ask.last),
        PeerMessage::PreVoteReply(reply) => {
            format!("PreVoteReply for term {}, {}", reply.asked, vote(reply.granted))
        }
        PeerMessage::RequestVote(ask) => {
            format!("RequestVote for term {}, last entry {}", ask.term, ask.last)
        }
        PeerMessage::RequestVoteReply(reply) => {
            format!("RequestVoteReply for term {}, {}", reply.asked, vote(reply.granted))
        }
        PeerMessage::AppendEntries(append) => {
            let AppendEntries { term, prev, leader_commit, .. } = append;
            format!(
                "AppendEntries of term {term}, {} after {prev}, commit index {leader_commit}",
                entries(&append.entries)
            )
        }
        PeerMessage::AppendEntriesReply(reply) => {
            let outcome = match reply.outcome {
                AppendOutcome::Durable(index) => format!("durable through index {index}"),
                AppendOutcome::Mismatch { prev, hint } => format!("the log lacks {prev}, try {hint}"),
                ref other => format!("{other:?}"),
            };
            format!("AppendEntriesReply of term {}, {outcome}", reply.term)
        }
        PeerMessage::InstallSnapshot(chunk) => {
            let InstallSnapshot { term, meta, offset, data, .. } = chunk;
            format!(
                "InstallSnapshot of term {term}, {} bytes at {offset} of snapshot {}",
                data.len(),
                meta.last
            )
        }
        PeerMessage::InstallSnapshotReply(reply) => format!(
            "InstallSnapshotReply of term {} for snapshot {}, {:?}",
            reply.term, reply.last, reply.outcome
        ),
        PeerMessage::TimeoutNow(now) => format!("TimeoutNow of term {}", now.term),
        PeerMessage::Configure(configure) => {
            format!("Configure of term {}, {}", configure.term, members(&configure.configuration))
        }
    }
}

fn entries(entries: &[Entry]) -> String {
    match entries {
        [] => "no entries".into(),
        [only] => format!("entry {}", only.id),
        [first, .., last] => format!("entries {} to {}", first.id, last.id),
    }
}

/// A term, and the vote in it.
pub(crate) fn hard_state(state: HardState) -> String {
    match state.voted_for {
        Some(candidate) => format!("term {} with a vote for member {candidate}", state.term),
        None => format!("term {} without a vote", state.term),
    }
}

fn batch(batch: &WriteBatch) -> String {
    let mut parts = Vec::new();
    if batch.identity.is_some() {
        parts.push("its identity".into());
    }
    if let Some(configuration) = &batch.configuration {
        parts.push(members(configuration));
    }
    match batch.abstention {
        Some(Some(index)) => parts.push(format!("no vote until index {index} is repaired")),
        Some(None) => parts.push("the end of its repair".into()),
        None => {}
    }
    if let Some(state) = batch.hard_state {
        parts.push(hard_state(state));
    }
    if let Some(last) = batch.truncate_after {
        parts.push(format!("a truncation after {last}"));
    }
    if !batch.entries.is_empty() {
        parts.push(entries(&batch.entries));
    }
    list(parts)
}

/// What a server does.
pub(crate) fn server_output(world: &World, server: Node, output: &ServerOutput) -> String {
    let output = match output {
        ServerOutput::Common(output) => output,
        ServerOutput::Message(to, sent) => {
            return format!("sends to {}: {}", member(world, *to), message(sent));
        }
        ServerOutput::Acknowledged(proposal, id) => {
            return format!("acknowledges proposal {proposal} as {id}");
        }
        ServerOutput::ReadsReady(reads, index, lease) => {
            let proof = if lease.is_some() { "its lease" } else { "a quorum" };
            return format!("answers the reads {} at index {index}, confirmed by {proof}", list(reads));
        }
    };
    match output {
        Output::Dial(link, address) => dial(*link, address),
        Output::Send(link, bytes) => format!("sends to {}: {}", peer(world, server, *link), frame(bytes)),
        Output::Answer { link, frame: bytes, .. } => {
            format!("sends by its lease to {}: {}", peer(world, server, *link), frame(bytes))
        }
        Output::Close(link) => format!("closes link {link} to {}", peer(world, server, *link)),
        Output::Write(token, written) => format!("begins write {token}: {}", batch(written)),
        Output::Fetch { to, from, through, .. } => {
            format!("reads the indexes {from} to {through} for {}", member(world, *to))
        }
        Output::TakeSnapshot(meta, _) => format!("begins to write snapshot {}", meta.last),
        Output::Publish(meta) => format!("publishes snapshot {}", meta.last),
        Output::Compact(index) => format!("compacts its log through index {index}"),
        Output::ReleaseMemory => "returns its free memory".into(),
        Output::Stop(reason) => format!("stops: {reason}"),
        other => format!("asks its disk for {}", brief(other)),
    }
}

fn dial(link: LinkId, address: &Address) -> String {
    let target = server_at(address).map_or(address.to_string(), |server| Actor::Server(server).to_string());
    format!("dials {target} on link {link}")
}

/// What a server would log.
pub(crate) fn notice(world: &World, notice: &Notice) -> String {
    match notice {
        Notice::Role { role: atomix_raft::Role::Follower, term, leader: Some(leader) } => {
            format!("follows {} in term {term}", member(world, *leader))
        }
        Notice::Role { role, term, .. } => format!("is {} in term {term}", role.as_str()),
        Notice::Member { server, .. } => format!("is member {server} of the cluster"),
        Notice::Configuration { index, .. } => format!("reports configuration {index}"),
        Notice::Expired(session, _) => format!("reports that session {session} has expired"),
        Notice::SnapshotInstalled(index) => format!("has installed a snapshot through index {index}"),
        Notice::SnapshotTaken(index) => format!("has taken a snapshot through index {index}"),
        Notice::Repaired(index) => format!("has repaired its log through index {index}"),
        other => format!("reports {other:?}"),
    }
}

/// What the core of a client does.
pub(crate) fn client_output(world: &World, client: usize, output: &ClientOutput) -> String {
    let node = world.servers.len() + client;
    let outcome = |result: &Result<Outcome, SessionError>| match result {
        Ok(outcome) => format!("a result at index {}", outcome.index),
        Err(error) => format!("the error {error:?}"),
    };
    match output {
        ClientOutput::Dial(link, address) => dial(*link, address),
        ClientOutput::Send(link, bytes) => format!("sends to {}: {}", peer(world, node, *link), frame(bytes)),
        ClientOutput::Close(link) => format!("closes link {link} to {}", peer(world, node, *link)),
        ClientOutput::Completed(sequence, result) => {
            format!("ends command {sequence} with {}", outcome(result))
        }
        ClientOutput::Answered(query, result) => format!("ends query {query} with {}", outcome(result)),
        ClientOutput::Event { instance, index, .. } => {
            format!("delivers an event of index {index} to instance {instance}")
        }
        ClientOutput::Opened(session) => format!("has opened session {session}"),
        ClientOutput::State(state) => format!("has a session in the state {state:?}"),
        other => format!("reports {}", brief(other)),
    }
}

/// What the operator asks for.
pub(crate) fn request(action: &ManageAction) -> String {
    match action {
        ManageAction::Transfer(Some(to)) => format!("to transfer leadership to member {to}"),
        ManageAction::Transfer(None) => "to transfer leadership to any voter".into(),
        ManageAction::Change(wanted) => format!("to {}", change(wanted)),
        ManageAction::Plan(wanted) => format!("for a plan to {}", change(wanted)),
    }
}

fn change(change: &Change) -> String {
    let add = change.add.iter().map(|new| format!("add a {:?} at address {}", new.kind, new.peer_address));
    let kinds = change.set_kind.iter().map(|(id, kind)| format!("make member {id} a {kind:?}"));
    let priorities =
        change.set_priority.iter().map(|(id, priority)| format!("give member {id} priority {priority}"));
    let remove = change.remove.iter().map(|id| format!("remove member {id}"));
    format!(
        "change configuration {}: {}",
        change.expected,
        list(add.chain(kinds).chain(priorities).chain(remove))
    )
}

/// What the operator learns.
pub(crate) fn outcome(outcome: &ManageOutcome) -> String {
    match outcome {
        ManageOutcome::Changed(configuration) => {
            format!("learns that the change has led to {}", members(configuration))
        }
        ManageOutcome::Planned(plan) => format!("gets a plan for {}", members(&plan.configuration)),
        ManageOutcome::Transferred(to) => format!("learns that member {to} leads"),
        other => format!("gets the answer {other:?}"),
    }
}

/// What a server finds on its disk.
pub(crate) fn start(found: &DiskContent) -> String {
    let snapshot = match &found.recovered.snapshot {
        Some(meta) => format!("snapshot {}", meta.last),
        None => "no snapshot".into(),
    };
    format!(
        "starts in {}, with {snapshot} and {}",
        hard_state(found.recovered.hard_state),
        entries(&found.entries)
    )
}
