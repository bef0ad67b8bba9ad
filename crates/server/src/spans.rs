//! Traces each command with a `tracing` span, from its arrival to its response.
//!
//! The engine can't use `tracing`, so this module follows commands by inspecting the engine's inputs and
//! outputs. It decodes nothing while the spans are disabled.
//!
//! A `serve` span has the event `received`, then `logged` when the leader starts to write the command,
//! `durable` when it has synced it, and `replied`. The middle two may be missing if the followers commit the
//! entry first. A span ends with `refused` if the command wasn't logged, or with `abandoned` if this server
//! won't respond. A retried command can have several spans, and queries have none.

use std::collections::BTreeMap;
use std::mem;
use std::ops::RangeInclusive;

use atomix_engine::{Input, Output};
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::session::{CommandHeader, SessionEntry};
use atomix_protocol::{Entry, EntryKind, GroupId, Index, LinkId, Sequence, SessionId};
use bytes::Bytes;
use tracing::{Level, Span, span_enabled, trace, trace_span};

/// The `tracing` target for command spans. Clients use the same one.
const TARGET: &str = "atomix::command";
/// The maximum number of open spans. Commands beyond this limit aren't traced.
const MAX_SPANS: usize = 16_384;
const ALL: RangeInclusive<Sequence> = Sequence(0)..=Sequence(u64::MAX);

pub(crate) struct Spans {
    /// The first byte of every command frame, which lets `received` skip other frames without decoding them.
    command_kind: u8,
    open: BTreeMap<(LinkId, Sequence), (SessionId, Span)>,
    /// For each command with an open span, the connection on which it most recently arrived.
    links: BTreeMap<(SessionId, Sequence), LinkId>,
    /// The traced commands in the current disk write. The engine requests only one write at a time.
    writing: Vec<(CommandHeader, Index)>,
}

impl Spans {
    pub(crate) fn new() -> Self {
        let command_kind = Frame::Request(ClientRequest::Command(Bytes::new())).encode(GroupId::DEFAULT)[0];
        Spans { command_kind, open: BTreeMap::new(), links: BTreeMap::new(), writing: Vec::new() }
    }

    pub(crate) fn on_inputs(&mut self, inputs: &[Input]) {
        let enabled = span_enabled!(target: TARGET, Level::TRACE);
        if !enabled && self.open.is_empty() {
            return;
        }
        for input in inputs {
            match input {
                Input::Frames(link, frames) if enabled => {
                    frames.iter().for_each(|frame| self.received(*link, frame))
                }
                Input::Written(_) => self.durable(),
                Input::Closed(link) => self.abandon(*link, ALL, "the connection closed"),
                _ => {}
            }
        }
    }

    pub(crate) fn on_outputs(&mut self, outputs: &[Output]) {
        if self.open.is_empty() {
            return self.writing.clear();
        }
        for output in outputs {
            match output {
                Output::Write(_, batch) => self.logged(&batch.entries),
                Output::Send(link, frame) if self.open.range(keys(*link, ALL)).next().is_some() => {
                    self.sent(*link, frame)
                }
                Output::Close(link) => self.abandon(*link, ALL, "the server closed the connection"),
                _ => {}
            }
        }
    }

    fn received(&mut self, link: LinkId, frame: &Bytes) {
        if frame.first() != Some(&self.command_kind) || self.open.len() >= MAX_SPANS {
            return;
        }
        let Ok(Frame::Request(ClientRequest::Command(payload))) = Frame::decode(frame) else { return };
        let Ok(SessionEntry::Command(CommandHeader { session, sequence, .. }, body)) =
            SessionEntry::decode(&payload)
        else {
            return;
        };
        let (_, span) = self.open.entry((link, sequence)).or_insert_with(|| {
            self.links.insert((session, sequence), link);
            let span = trace_span!(target: TARGET, parent: None, "serve", session = session.0, sequence = sequence.0);
            (session, span)
        });
        trace!(target: TARGET, parent: &*span, bytes = body.len(), "received");
    }

    fn logged(&mut self, entries: &[Entry]) {
        self.writing.clear();
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Session) {
            if let Ok(SessionEntry::Command(header, _)) = SessionEntry::decode(&entry.payload)
                && let Some(span) = self.span(&header)
            {
                trace!(target: TARGET, parent: span, index = entry.id.index.0, term = entry.id.term.0, "logged");
                self.writing.push((header, entry.id.index));
            }
        }
    }

    fn durable(&mut self) {
        for (header, index) in mem::take(&mut self.writing) {
            if let Some(span) = self.span(&header) {
                trace!(target: TARGET, parent: span, index = index.0, "durable");
            }
        }
    }

    fn sent(&mut self, link: LinkId, frame: &Bytes) {
        let Ok(Frame::Response(response)) = Frame::decode(frame) else { return };
        match response {
            ClientResponse::Reply(reply, _) => self.end(link, reply.sequence..=reply.sequence, |span| {
                trace!(target: TARGET, parent: span, index = reply.index.0, outcome = ?reply.outcome, "replied");
            }),
            ClientResponse::NotLogged { sequence, reason } => self.end(link, sequence..=sequence, |span| {
                trace!(target: TARGET, parent: span, ?reason, "refused");
            }),
            ClientResponse::Gap { expected } => self.abandon(link, expected..=*ALL.end(), "the client must send it again"),
            ClientResponse::NotLeader { .. } => self.abandon(link, ALL, "this server does not lead"),
            ClientResponse::Ended { .. } => self.abandon(link, ALL, "the session has ended"),
            _ => {}
        }
    }

    fn span(&self, header: &CommandHeader) -> Option<&Span> {
        let link = self.links.get(&(header.session, header.sequence))?;
        self.open.get(&(*link, header.sequence)).map(|(_, span)| span)
    }

    /// Closes the spans of commands that won't get a response on this connection. The commands may still take
    /// effect.
    fn abandon(&mut self, link: LinkId, sequences: RangeInclusive<Sequence>, reason: &str) {
        self.end(link, sequences, |span| trace!(target: TARGET, parent: span, reason, "abandoned"));
    }

    fn end(&mut self, link: LinkId, sequences: RangeInclusive<Sequence>, last_event: impl Fn(&Span)) {
        for ((_, sequence), (session, span)) in self.open.extract_if(keys(link, sequences), |_, _| true) {
            last_event(&span);
            if self.links.get(&(session, sequence)) == Some(&link) {
                self.links.remove(&(session, sequence));
            }
        }
    }
}

fn keys(link: LinkId, sequences: RangeInclusive<Sequence>) -> RangeInclusive<(LinkId, Sequence)> {
    (link, *sequences.start())..=(link, *sequences.end())
}

#[cfg(test)]
mod tests {
    use atomix_protocol::EntryNumber;

    use super::*;

    #[test]
    fn spans_are_limited_and_end_with_their_link() {
        let mut spans = Spans::new();
        for number in 0..MAX_SPANS as u64 + 10 {
            let session = SessionId(number);
            let sequence = Sequence(number);
            let header = CommandHeader {
                session,
                sequence,
                lowest_unanswered: sequence,
                acknowledged_event: EntryNumber::ZERO,
            };
            let command = ClientRequest::Command(SessionEntry::Command(header, Bytes::new()).encode());
            spans.received(LinkId(number % 2), &Frame::Request(command).encode(GroupId::DEFAULT));
        }
        spans.on_inputs(&[Input::Closed(LinkId(0))]);
        assert_eq!((spans.open.len(), spans.links.len()), (MAX_SPANS / 2, MAX_SPANS / 2));
        spans.on_outputs(&[Output::Close(LinkId(1))]);
        assert_eq!((spans.open.len(), spans.links.len()), (0, 0));
    }
}
