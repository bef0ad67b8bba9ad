//! Tracks each command from its submission until its result is reported, including its sequence number, its
//! deadline, and the order of the results.
//!
//! The servers apply a session's commands strictly in sequence, so no number can be left out. If a command is
//! rejected before it is logged and won't be retried, or if it times out while it is queued, the client sends
//! a *skip* in its place. A skip is an empty command that only uses up the sequence number (S4).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use atomix_protocol::access::Limit;
use atomix_protocol::client::NotLogged;
use atomix_protocol::envelope::Envelope;
use atomix_protocol::session::CommandHeader;
use atomix_protocol::{EntryNumber, InstanceId, LocalTime, Sequence, SessionId};
use bytes::Bytes;

use super::admission::waiting_size;
use crate::client::ascending::Ascending;
use crate::client::outcome::{NotDone, Outcome, SessionError};

/// A command's sequence number and its result.
pub(super) type Ending = (Sequence, Result<Outcome, SessionError>);

/// Identifies a group of commands whose results are reported in order (S11). Each resource instance has its
/// own stream, and all commands without an instance share one.
pub(super) type Stream = Option<InstanceId>;

/// The capacity, in commands, that the window shrinks back to after a burst.
const KEPT_CAPACITY: usize = 2_048;

/// The submitted commands. Each remains here until it and all earlier commands have been both answered and
/// reported.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The sequence number of the first command in `commands`, or of the next command if there are none.
    lowest: Sequence,
    /// The commands with consecutive sequence numbers starting at `lowest`. The first one is either
    /// unanswered or unreported.
    commands: VecDeque<Command>,
    /// The number of queued commands, which are at the back of `commands`. All others are in flight.
    queued: usize,
    /// The total `waiting_size` of the queued commands.
    queued_bytes: usize,
    /// The total size of the commands that are in flight and unanswered.
    bytes_in_flight: usize,
    /// The first and last sequence numbers of each stream that has unreported results.
    streams: BTreeMap<Stream, (Sequence, Sequence)>,
    /// The entry number up to which all events have been delivered.
    events: EntryNumber,
    /// The commands whose responses are waiting for an event to be delivered, ordered by that event's entry
    /// number.
    waiting: BTreeSet<(EntryNumber, Sequence)>,
    /// The deadlines of the commands whose results haven't been reported.
    deadlines: Ascending<(LocalTime, Sequence)>,
    /// The number of commands that were sent and haven't been answered.
    unanswered: u64,
    retries: u64,
}

#[derive(Debug, Default)]
struct Command {
    body: Bytes,
    stream: Stream,
    /// The next command in the same stream.
    next: Option<Sequence>,
    deadline: Option<LocalTime>,
    /// Whether the command was sent at least once, and may therefore have taken effect.
    sent: bool,
    /// The reason why the server rejected the command without logging it, or `Busy` if the command timed out
    /// while it was queued. Once this is set, the client sends a *skip* instead of the command, which only
    /// uses up the sequence number.
    refused: Option<NotLogged>,
    /// Whether the library submitted the command on its own initiative. No caller could retry such a command,
    /// so it is resent instead of skipped if the server is busy or out of space.
    is_reserved: bool,
    /// Whether the result was reported to the caller. After a timeout, this is set even without a response.
    reported: bool,
    answer: Option<Answer>,
}

#[derive(Debug)]
struct Answer {
    result: Result<Outcome, SessionError>,
    /// The entry number of the event that must be delivered before the result is reported.
    event: EntryNumber,
}

impl Window {
    pub(super) fn new() -> Self {
        Window { lowest: Sequence(1), ..Window::default() }
    }

    /// Queues a command, and returns its sequence number (S2).
    pub(super) fn submit(&mut self, body: Bytes, deadline: Option<LocalTime>) -> Sequence {
        let sequence = self.last_submitted().next();
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, sequence), ());
        }
        let stream = Envelope::instance(&body);
        // Link the commands of each stream into a list, so that a result only waits for earlier results of
        // the same stream.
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

    /// Marks a command as one that the library submitted on its own initiative.
    pub(super) fn reserve(&mut self, sequence: Sequence) {
        if let Some(command) = self.command_mut(sequence) {
            command.is_reserved = true;
        }
    }

    /// Returns whether the first queued command is one that the library submitted itself, or `None` if no
    /// command is queued.
    pub(super) fn is_next_reserved(&self) -> Option<bool> {
        self.commands.get(self.commands.len() - self.queued).map(|command| command.is_reserved)
    }

    /// Moves the first queued command into flight.
    pub(super) fn admit_next(&mut self) {
        let Some(command) = self.commands.get(self.commands.len() - self.queued) else { return };
        self.queued -= 1;
        self.queued_bytes -= waiting_size(command.body.len());
        self.bytes_in_flight += command.body.len();
    }

    /// Returns the sequence number of the last command that left the queue.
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

    /// Returns the lowest sequence number that is still unanswered or unreported. The servers must keep the
    /// responses from this number on.
    pub(super) fn lowest_unanswered(&self) -> Sequence {
        self.lowest
    }

    pub(super) fn last_submitted(&self) -> Sequence {
        Sequence(self.lowest.0 + self.len() - 1)
    }

    /// Returns the sequence number up to which all commands have been both answered and reported.
    pub(super) fn last_completed(&self) -> Sequence {
        self.lowest.previous()
    }

    /// Returns whether any command was sent and hasn't been answered yet.
    pub(super) fn awaits_answer(&self) -> bool {
        self.unanswered > 0
    }

    /// Returns the first command that hasn't been answered.
    pub(super) fn first_without_answer(&self) -> Option<Sequence> {
        let position = self.commands.iter().position(|command| command.answer.is_none())?;
        Some(Sequence(self.lowest.0 + position as u64))
    }

    /// Returns whether the client is sending a skip, which only uses up the sequence number, instead of this
    /// command.
    pub(super) fn is_skipped(&mut self, sequence: Sequence) -> bool {
        self.command_mut(sequence).is_some_and(|command| command.refused.is_some())
    }

    pub(super) fn retries(&self) -> u64 {
        self.retries
    }

    /// Returns the earliest deadline and the command that it belongs to.
    pub(super) fn first_deadline(&self) -> Option<(LocalTime, Sequence)> {
        self.deadlines.first()
    }

    /// Returns the first and last sequence numbers of a stream, or `None` if it has no unreported results.
    pub(super) fn unreported(&self, stream: Stream) -> Option<(Sequence, Sequence)> {
        self.streams.get(&stream).copied()
    }

    /// Calls `send`, in order, for each unanswered in-flight command in `from..=through`. For a skip, the
    /// body is `None`.
    pub(super) fn send(
        &mut self,
        from: Sequence,
        through: Sequence,
        session: SessionId,
        acknowledged_event: EntryNumber,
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

    /// Stores the result of a command, to be reported once the events up to `event` have been delivered.
    ///
    /// Returns the stream to pass to [`report`](Window::report), or `None` if no response was expected for
    /// this command.
    pub(super) fn answer(
        &mut self,
        sequence: Sequence,
        result: Result<Outcome, SessionError>,
        event: EntryNumber,
    ) -> Option<Stream> {
        // Ignore a duplicate response, or a response to a command that was never sent.
        let command =
            self.command_mut(sequence).filter(|command| command.sent && command.answer.is_none())?;
        command.answer = Some(Answer { result, event });
        let stream = command.stream;
        let reported = command.reported;
        // An answered command is never resent, so free its body.
        self.bytes_in_flight -= std::mem::take(&mut command.body).len();
        self.unanswered -= 1;
        if event > self.events && !reported {
            self.waiting.insert((event, sequence));
        }
        Some(stream)
    }

    /// Records that all events up to `through` were delivered, and returns the streams whose results were
    /// waiting for them.
    pub(super) fn release(&mut self, through: EntryNumber) -> Vec<Stream> {
        self.events = through;
        let ready = self.waiting.extract_if(..=(through, Sequence(u64::MAX)), |_| true);
        let ready: BTreeSet<Sequence> = ready.map(|(_, sequence)| sequence).collect();
        ready.into_iter().filter_map(|sequence| Some(self.command_mut(sequence)?.stream)).collect()
    }

    /// Records that the server rejected a command without logging it (S4). Returns `true` if the client must
    /// now skip the command's sequence number instead of resending the command.
    ///
    /// If `waits` is set, the command itself is retried for as long as its caller is still waiting.
    pub(super) fn refuse(&mut self, sequence: Sequence, reason: NotLogged, waits: bool) -> bool {
        match self.command_mut(sequence) {
            // The library submitted this command itself, so there is no caller that could retry it. Keep
            // resending it if the rejection is temporary.
            Some(command) if command.is_reserved && is_temporary(reason) => false,
            Some(command) if command.is_reserved && reason == NotLogged::Limit(Limit::StateBytes) => false,
            // This rejection is temporary too. It means that too few of the connected servers currently
            // support the command's resource type or operation. Suppose that we skipped a command that
            // releases a lock. The command that closes the lock's handle could still succeed later, and the
            // lock would then remain held even after the session ended.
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

    /// Returns the error to report for a command that the server skipped instead of applying.
    pub(super) fn skipped(&mut self, sequence: Sequence) -> SessionError {
        let reason = self.command_mut(sequence).and_then(|command| command.refused);
        match reason {
            Some(reason) => not_logged(reason),
            None => SessionError::Unknown("another connection of this session skipped the command".into()),
        }
    }

    /// Times out the command with the earliest deadline, and returns the result to report.
    ///
    /// A command that is still queued fails as *not done* and is replaced by a skip, unless it is reserved.
    /// Any other command fails as *unknown*, except that a response that has already arrived is used if it
    /// isn't waiting for an event. In every case, the command stays in the window until it is answered.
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

    /// Removes all commands because the session ended, and returns the results that haven't been reported
    /// yet.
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

    /// Calls `report` for the available results of a stream, in order, up to and including the command
    /// `through` (S11). Stops at the first command that is unanswered or is waiting for an event.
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
                // Move the result out and leave a placeholder, which is never used once the command is
                // reported.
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

    /// Removes commands from the front of the window as long as they are both answered and reported.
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

/// Returns whether a command was rejected for a temporary reason: the server is busy, its disk is full, or
/// the client is sending too much.
pub(super) fn is_temporary(reason: NotLogged) -> bool {
    matches!(
        reason,
        NotLogged::Busy | NotLogged::Full | NotLogged::Limit(Limit::BytesInFlight | Limit::LogRate)
    )
}

/// Returns the error to report for a command that the server rejected without logging it.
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
        NotLogged::WaitingPeriod { seconds_left } => NotDone::WaitingPeriod { seconds_left },
    })
}

#[cfg(test)]
mod tests;
