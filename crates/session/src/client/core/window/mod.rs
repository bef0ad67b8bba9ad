//! Commands from submission to result: sequences, order and deadlines.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use atomix_protocol::access::Limit;
use atomix_protocol::client::NotLogged;
use atomix_protocol::envelope::Envelope;
use atomix_protocol::session::CommandHeader;
use atomix_protocol::{Index, InstanceId, LocalTime, Sequence, SessionId};
use bytes::Bytes;

use super::admission::waiting_size;
use crate::client::ascending::Ascending;
use crate::client::outcome::{NotDone, Outcome, SessionError};

/// Result of a command.
pub(super) type Ending = (Sequence, Result<Outcome, SessionError>);

/// Commands whose results are reported in order: those of one instance, or those without an instance (S11).
pub(super) type Stream = Option<InstanceId>;

/// After a burst, the window keeps memory for at most this many commands.
const KEPT_CAPACITY: usize = 2_048;

/// Submitted commands, until they are answered and their results have been reported to the callers.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// Sequence of the first command in `commands`, or of the next one to be submitted.
    lowest: Sequence,
    /// Commands without gaps from `lowest` on. The first one is unanswered, or its result was not reported.
    commands: VecDeque<Command>,
    /// Number of the last commands, which wait for their turn. The others are in flight.
    queued: usize,
    /// Bytes that these commands count.
    queued_bytes: usize,
    /// Bytes of the commands that are in flight and have no answer.
    bytes_in_flight: usize,
    /// Streams with unreported results: the first and the last sequence of each.
    streams: BTreeMap<Stream, (Sequence, Sequence)>,
    /// All events up to this index were delivered.
    events: Index,
    /// Unreported answers that wait for an event.
    waiting: BTreeSet<(Index, Sequence)>,
    /// Deadlines of the commands whose results were not reported.
    deadlines: Ascending<(LocalTime, Sequence)>,
    /// Number of commands that were sent and are unanswered.
    unanswered: u64,
    retries: u64,
}

#[derive(Debug, Default)]
struct Command {
    body: Bytes,
    stream: Stream,
    /// The next command of the same stream.
    next: Option<Sequence>,
    deadline: Option<LocalTime>,
    /// Whether it was sent at least once and so may have taken effect.
    sent: bool,
    /// Why the server refused it before logging it. From then on it is sent as a skip.
    refused: Option<NotLogged>,
    /// Whether the library has submitted it by itself. It is sent again as it is when a server is busy or
    /// full, because no caller could submit it again.
    is_reserved: bool,
    /// Whether its result was reported to the caller.
    reported: bool,
    answer: Option<Answer>,
}

#[derive(Debug)]
struct Answer {
    result: Result<Outcome, SessionError>,
    /// The event that must be delivered before the result.
    event: Index,
}

impl Window {
    pub(super) fn new() -> Self {
        Window { lowest: Sequence(1), ..Window::default() }
    }

    /// Adds a command that waits for its turn, and returns its sequence (S2).
    pub(super) fn submit(&mut self, body: Bytes, deadline: Option<LocalTime>) -> Sequence {
        let sequence = self.last_submitted().next();
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, sequence), ());
        }
        let stream = Envelope::instance(&body);
        // The commands of a stream form a list, so that a result waits only for those of its own stream.
        let (_, last) = self.streams.entry(stream).or_insert((sequence, sequence));
        let before = std::mem::replace(last, sequence);
        if let Some(before) = self.command_mut(before) {
            before.next = Some(sequence);
        }
        self.queued += 1;
        self.queued_bytes += waiting_size(body.len());
        self.commands.push_back(Command { body, stream, deadline, ..Command::default() });
        sequence
    }

    /// Marks a command that the library has submitted by itself.
    pub(super) fn reserve(&mut self, sequence: Sequence) {
        if let Some(command) = self.command_mut(sequence) {
            command.is_reserved = true;
        }
    }

    /// Returns whether the first waiting command is reserved. `None` if no command waits.
    pub(super) fn is_next_reserved(&self) -> Option<bool> {
        self.commands.get(self.commands.len() - self.queued).map(|command| command.is_reserved)
    }

    /// Puts the first waiting command into flight.
    pub(super) fn admit_next(&mut self) {
        let Some(command) = self.commands.get(self.commands.len() - self.queued) else { return };
        self.queued -= 1;
        self.queued_bytes -= waiting_size(command.body.len());
        self.bytes_in_flight += command.body.len();
    }

    /// Returns the sequence of the last command that has gone into flight.
    pub(super) fn last_admitted(&self) -> Sequence {
        Sequence(self.lowest.0 + self.in_flight() - 1)
    }

    pub(super) fn in_flight(&self) -> u64 {
        self.len() - self.queued as u64
    }

    pub(super) fn bytes_in_flight(&self) -> usize {
        self.bytes_in_flight
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    fn len(&self) -> u64 {
        self.commands.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Returns the lowest sequence whose result was not reported. The servers must keep replies from there
    /// on.
    pub(super) fn lowest_unanswered(&self) -> Sequence {
        self.lowest
    }

    pub(super) fn last_submitted(&self) -> Sequence {
        Sequence(self.lowest.0 + self.len() - 1)
    }

    /// Returns the sequence up to which all commands have ended.
    pub(super) fn last_completed(&self) -> Sequence {
        self.lowest.previous()
    }

    /// Returns whether a command was sent and has no answer yet.
    pub(super) fn awaits_answer(&self) -> bool {
        self.unanswered > 0
    }

    /// Returns the first command that has no answer.
    pub(super) fn first_without_answer(&self) -> Option<Sequence> {
        let position = self.commands.iter().position(|command| command.answer.is_none())?;
        Some(Sequence(self.lowest.0 + position as u64))
    }

    /// Returns whether the client sends a skip in place of a command.
    pub(super) fn is_skipped(&mut self, sequence: Sequence) -> bool {
        self.command_mut(sequence).is_some_and(|command| command.refused.is_some())
    }

    pub(super) fn retries(&self) -> u64 {
        self.retries
    }

    /// Returns the earliest deadline, and its command.
    pub(super) fn first_deadline(&self) -> Option<(LocalTime, Sequence)> {
        self.deadlines.first()
    }

    /// Returns the first and the last command of a stream with unreported results.
    pub(super) fn unreported(&self, stream: Stream) -> Option<(Sequence, Sequence)> {
        self.streams.get(&stream).copied()
    }

    /// Passes the unanswered commands in flight from `from` through `through` to `send`, in order. A skip has no
    /// body.
    pub(super) fn send(
        &mut self,
        from: Sequence,
        through: Sequence,
        session: SessionId,
        acknowledged_event: Index,
        mut send: impl FnMut(CommandHeader, Option<&[u8]>),
    ) {
        let lowest_unanswered = self.lowest;
        let end = self.position(through.next()).min(self.commands.len() - self.queued);
        let first = self.position(from).min(end);
        for (sequence, command) in (self.lowest.0 + first as u64..).zip(self.commands.range_mut(first..end)) {
            if command.answer.is_some() {
                continue;
            }
            if command.sent {
                self.retries += 1;
            } else {
                command.sent = true;
                self.unanswered += 1;
            }
            let sequence = Sequence(sequence);
            let header = CommandHeader { session, sequence, lowest_unanswered, acknowledged_event };
            send(header, command.refused.is_none().then_some(&command.body));
        }
    }

    /// Takes the answer to a command, which is not reported before the events up to `event` have been
    /// delivered. Returns the stream to [`report`](Window::report), unless the answer was not expected.
    pub(super) fn answer(
        &mut self,
        sequence: Sequence,
        result: Result<Outcome, SessionError>,
        event: Index,
    ) -> Option<Stream> {
        // A command that was never sent can't have an answer.
        let command =
            self.command_mut(sequence).filter(|command| command.sent && command.answer.is_none())?;
        command.answer = Some(Answer { result, event });
        let stream = command.stream;
        let reported = command.reported;
        // An answered command is never sent again, so its body is dropped.
        self.bytes_in_flight -= std::mem::take(&mut command.body).len();
        self.unanswered -= 1;
        if event > self.events && !reported {
            self.waiting.insert((event, sequence));
        }
        Some(stream)
    }

    /// Notes that all events up to `through` were delivered. Returns the streams whose results had to wait
    /// for them.
    pub(super) fn release(&mut self, through: Index) -> Vec<Stream> {
        self.events = through;
        let ready = self.waiting.extract_if(..=(through, Sequence(u64::MAX)), |_| true);
        let ready: BTreeSet<Sequence> = ready.map(|(_, sequence)| sequence).collect();
        ready.into_iter().filter_map(|sequence| Some(self.command_mut(sequence)?.stream)).collect()
    }

    /// Notes that the server refused a command before logging it. Returns whether to send its skip now (S4).
    ///
    /// With `waits`, the command is sent again as it is, as long as its caller waits.
    pub(super) fn refuse(&mut self, sequence: Sequence, reason: NotLogged, waits: bool) -> bool {
        match self.command_mut(sequence) {
            // No caller could submit this command again, so it is never skipped for a temporary cause.
            Some(command) if command.is_reserved && is_temporary(reason) => false,
            Some(command) if command.is_reserved && reason == NotLogged::Limit(Limit::StateBytes) => false,
            // Most servers lack the kind for now. If a release were skipped, the closing of its handle could pass
            // later, and the grant would outlast its session.
            Some(command)
                if command.is_reserved
                    && reason == NotLogged::Level
                    && Envelope::instance(&command.body).is_some() =>
            {
                false
            }
            Some(command) if waits && !command.reported => false,
            Some(command) if command.sent && command.answer.is_none() && command.refused.is_none() => {
                command.refused = Some(reason);
                true
            }
            _ => false,
        }
    }

    /// Returns the error for a command whose sequence was consumed by a skip.
    pub(super) fn skipped(&mut self, sequence: Sequence) -> SessionError {
        let reason = self.command_mut(sequence).and_then(|command| command.refused);
        match reason {
            Some(reason) => not_logged(reason),
            None => SessionError::Unknown("another connection of this session skipped the command".into()),
        }
    }

    /// Ends the command with the earliest deadline as unknown for its caller. It stays in the window until it
    /// is answered. If the answer has arrived, that is the result, unless its event is still missing.
    ///
    /// A caller's command that still waits for its turn is not done. A skip takes its sequence.
    pub(super) fn time_out(&mut self) -> Option<(Ending, Stream)> {
        let (deadline, sequence) = self.deadlines.first()?;
        self.deadlines.remove((deadline, sequence));
        let events = self.events;
        let is_queued = sequence > self.last_admitted();
        let command = self.command_mut(sequence)?;
        command.reported = true;
        let stream = command.stream;
        if is_queued && !command.is_reserved {
            command.refused = Some(NotLogged::Busy);
            self.queued_bytes -= std::mem::take(&mut command.body).len();
            return Some(((sequence, Err(SessionError::NotDone(NotDone::TimedOut))), stream));
        }
        let result = match &command.answer {
            Some(answer) if answer.event <= events => answer.result.clone(),
            _ => Err(SessionError::Unknown("no answer before the deadline".into())),
        };
        if let Some(event) = command.answer.as_ref().map(|answer| answer.event) {
            self.waiting.remove(&(event, sequence));
        }
        Some(((sequence, result), stream))
    }

    /// Ends all commands, because the session has ended.
    pub(super) fn abandon(&mut self) -> Vec<Ending> {
        let mut endings = Vec::new();
        for command in std::mem::take(&mut self.commands) {
            let sequence = self.lowest;
            self.lowest = sequence.next();
            let result = match (command.answer, command.sent) {
                (Some(answer), _) => answer.result,
                (None, true) => Err(SessionError::Unknown("the session ended before it was answered".into())),
                (None, false) => Err(SessionError::NotDone(NotDone::SessionEnded)),
            };
            if !command.reported {
                endings.push((sequence, result));
            }
        }
        self.streams.clear();
        self.waiting.clear();
        self.deadlines = Ascending::default();
        self.unanswered = 0;
        self.queued = 0;
        self.queued_bytes = 0;
        self.bytes_in_flight = 0;
        endings
    }

    /// Takes the results of a stream up to the command `through`: none before an earlier one, and none before
    /// its event (S11).
    pub(super) fn report(&mut self, stream: Stream, through: Sequence, mut report: impl FnMut(Ending)) {
        let events = self.events;
        let mut next = self.unreported(stream).map(|(first, _)| first);
        if next.is_none() {
            return self.drop_ended();
        }
        while let Some(sequence) = next
            && let Some(command) = self.command_mut(sequence)
        {
            if !command.reported {
                let is_due = |answer: &&mut Answer| answer.event <= events && sequence <= through;
                let Some(answer) = command.answer.as_mut().filter(is_due) else { break };
                // No code reads the result of a reported command.
                report((
                    sequence,
                    std::mem::replace(&mut answer.result, Err(SessionError::NotDone(NotDone::Busy))),
                ));
                command.reported = true;
            }
            next = command.next;
            if let Some(deadline) = command.deadline {
                self.deadlines.remove((deadline, sequence));
            }
        }
        match next {
            Some(next) => _ = self.streams.entry(stream).and_modify(|(first, _)| *first = next),
            None => _ = self.streams.remove(&stream),
        }
        self.drop_ended();
    }

    /// Drops the first commands that are answered and reported.
    fn drop_ended(&mut self) {
        while self.commands.pop_front_if(|command| command.reported && command.answer.is_some()).is_some() {
            self.lowest = self.lowest.next();
        }
        if self.commands.capacity() > KEPT_CAPACITY && self.commands.len() < KEPT_CAPACITY / 2 {
            self.commands.shrink_to(KEPT_CAPACITY);
        }
    }

    fn command_mut(&mut self, sequence: Sequence) -> Option<&mut Command> {
        let position = sequence.0.checked_sub(self.lowest.0)?;
        self.commands.get_mut(usize::try_from(position).ok()?)
    }

    fn position(&self, sequence: Sequence) -> usize {
        usize::try_from(sequence.since(self.lowest)).unwrap_or(usize::MAX)
    }
}

/// Returns whether the refusal has a temporary cause: the server is busy, its disk is full, or the client
/// sends too much.
pub(super) fn is_temporary(reason: NotLogged) -> bool {
    matches!(
        reason,
        NotLogged::Busy | NotLogged::Full | NotLogged::Limit(Limit::BytesInFlight | Limit::LogRate)
    )
}

/// Returns the caller's error for a command that a server refused before logging it.
pub(super) fn not_logged(reason: NotLogged) -> SessionError {
    SessionError::NotDone(match reason {
        NotLogged::Limit(Limit::BytesInFlight) => NotDone::TooManyBytes,
        NotLogged::Limit(Limit::LogRate) => NotDone::TooFast,
        NotLogged::Limit(Limit::Resources) => NotDone::TooManyResources,
        NotLogged::Limit(Limit::Handles) => NotDone::TooManyHandles,
        NotLogged::Limit(Limit::StateBytes) => NotDone::OverQuota,
        NotLogged::Busy | NotLogged::Limit(_) => NotDone::Busy,
        NotLogged::TooLarge => NotDone::TooLarge,
        NotLogged::Forbidden => NotDone::Forbidden,
        NotLogged::Malformed => NotDone::Malformed,
        NotLogged::Level => NotDone::UnknownKind,
        NotLogged::Full => NotDone::Full,
    })
}

#[cfg(test)]
mod tests;
