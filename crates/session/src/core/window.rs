//! Commands from submission to result: sequences, order and deadlines.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use atomix_protocol::access::Limit;
use atomix_protocol::client::NotLogged;
use atomix_protocol::envelope::Envelope;
use atomix_protocol::session::{CommandHeader, SessionEntry};
use atomix_protocol::{Index, InstanceId, LocalTime, Sequence, SessionId};
use bytes::Bytes;

use crate::outcome::{NotDone, Outcome, SessionError};

/// Result of a command.
pub(super) type Ending = (Sequence, Result<Outcome, SessionError>);

/// Commands whose results are reported in order: those of one instance, or those without an instance.
type Stream = Option<InstanceId>;

/// Submitted commands, until they are answered and their results have been reported to the callers.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// Sequence of the first command in `commands`, or of the next one to be submitted.
    lowest: Sequence,
    /// Commands without gaps from `lowest` on. The first one is unanswered, or its result was not reported.
    commands: VecDeque<Command>,
    /// Streams with unreported results: the first and the last sequence of each.
    streams: BTreeMap<Stream, (Sequence, Sequence)>,
    /// All events up to this index were delivered.
    events: Index,
    /// Unreported answers that wait for an event.
    waiting: BTreeSet<(Index, Sequence)>,
    /// Deadlines of the commands whose results were not reported.
    deadlines: BTreeSet<(LocalTime, Sequence)>,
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
    /// Whether it is sent again as it is when a server is busy or full, because no caller could submit it again.
    until_accepted: bool,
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

    /// Adds a command and returns its sequence.
    pub(super) fn submit(&mut self, body: Bytes, deadline: Option<LocalTime>) -> Sequence {
        let sequence = self.last_submitted().next();
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, sequence));
        }
        let stream = Envelope::instance(&body);
        let (_, last) = self.streams.entry(stream).or_insert((sequence, sequence));
        let before = std::mem::replace(last, sequence);
        if let Some(before) = self.command_mut(before) {
            before.next = Some(sequence);
        }
        self.commands.push_back(Command { body, stream, deadline, ..Command::default() });
        sequence
    }

    /// Marks a command without a caller: if the server is busy or full, the client sends it again as it is until the
    /// server accepts it.
    pub(super) fn retry_until_accepted(&mut self, sequence: Sequence) {
        if let Some(command) = self.command_mut(sequence) {
            command.until_accepted = true;
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.commands.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Returns the lowest sequence whose result was not reported. The servers must keep replies from there on.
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
        let place = self.commands.iter().position(|command| command.answer.is_none())?;
        Some(Sequence(self.lowest.0 + place as u64))
    }

    /// Returns whether the client sends a skip in place of a command.
    pub(super) fn is_skipped(&mut self, sequence: Sequence) -> bool {
        self.command_mut(sequence).is_some_and(|command| command.refused.is_some())
    }

    pub(super) fn retries(&self) -> u64 {
        self.retries
    }

    pub(super) fn next_deadline(&self) -> Option<LocalTime> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Returns the log entries of the unanswered commands from `from` through `through`, in order.
    pub(super) fn send(
        &mut self,
        from: Sequence,
        through: Sequence,
        session: SessionId,
        acknowledged_event: Index,
    ) -> Vec<Bytes> {
        let lowest_unanswered = self.lowest;
        let end = self.place(through.next()).min(self.commands.len());
        let first = self.place(from).min(end);
        let mut entries = Vec::new();
        for (sequence, command) in (self.lowest.0 + first as u64..).zip(self.commands.range_mut(first..end)) {
            if command.answer.is_some() {
                continue;
            }
            if std::mem::replace(&mut command.sent, true) {
                self.retries += 1;
            } else {
                self.unanswered += 1;
            }
            let sequence = Sequence(sequence);
            let header = CommandHeader { session, sequence, lowest_unanswered, acknowledged_event };
            entries.push(match command.refused {
                None => SessionEntry::Command(header, command.body.clone()).encode(),
                Some(_) => SessionEntry::Skip(header).encode(),
            });
        }
        entries
    }

    /// Takes the answer to a command. Returns the results that can be reported now, in order of submission per stream.
    /// None is reported before the events up to `event` have been delivered.
    pub(super) fn answer(
        &mut self,
        sequence: Sequence,
        result: Result<Outcome, SessionError>,
        event: Index,
    ) -> Vec<Ending> {
        let mut endings = Vec::new();
        let Some(command) = self.command_mut(sequence) else {
            return endings;
        };
        // A command that was never sent can't have an answer.
        if !command.sent || command.answer.is_some() {
            return endings;
        }
        command.answer = Some(Answer { result, event });
        let (stream, reported) = (command.stream, command.reported);
        self.unanswered -= 1;
        if event > self.events && !reported {
            self.waiting.insert((event, sequence));
        } else {
            self.report(stream, &mut endings);
        }
        self.drop_ended();
        endings
    }

    /// Notes that all events up to `through` were delivered. Returns the results that had to wait for them.
    pub(super) fn release(&mut self, through: Index) -> Vec<Ending> {
        self.events = through;
        let ready = self.waiting.extract_if(..=(through, Sequence(u64::MAX)), |_| true);
        let ready: BTreeSet<Sequence> = ready.map(|(_, sequence)| sequence).collect();
        let mut endings = Vec::new();
        for sequence in ready {
            if let Some(stream) = self.command_mut(sequence).map(|command| command.stream) {
                self.report(stream, &mut endings);
            }
        }
        self.drop_ended();
        endings
    }

    /// Notes that the server refused a command before logging it. Returns whether to send its skip now.
    pub(super) fn refuse(&mut self, sequence: Sequence, reason: NotLogged) -> bool {
        match self.command_mut(sequence) {
            Some(command) if command.until_accepted && is_temporary(reason) => false,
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
        reason.map_or_else(
            || SessionError::Unknown("another connection of this session skipped the command".into()),
            not_logged,
        )
    }

    /// Ends commands whose deadline has passed as unknown for their callers. They stay in the window until they are
    /// answered. If the answer has arrived, it is reported, unless its event is still missing.
    pub(super) fn pass_deadlines(&mut self, now: LocalTime) -> Vec<Ending> {
        let (mut endings, events) = (Vec::new(), self.events);
        while let Some((deadline, sequence)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.deadlines.remove(&(deadline, sequence));
            let Some(command) = self.command_mut(sequence) else {
                continue;
            };
            command.reported = true;
            let (stream, event) = (command.stream, command.answer.as_ref().map(|answer| answer.event));
            let known = command.answer.as_ref().filter(|answer| answer.event <= events);
            let unknown = || Err(SessionError::Unknown("no answer before the deadline".into()));
            endings.push((sequence, known.map_or_else(unknown, |answer| answer.result.clone())));
            if let Some(event) = event {
                self.waiting.remove(&(event, sequence));
            }
            self.report(stream, &mut endings);
        }
        self.drop_ended();
        endings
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
        self.deadlines.clear();
        self.unanswered = 0;
        endings
    }

    /// Reports results of a stream, none before an earlier one and none before its event.
    fn report(&mut self, stream: Stream, endings: &mut Vec<Ending>) {
        let Some((mut first, last)) = self.streams.get(&stream).copied() else {
            return;
        };
        let events = self.events;
        while let Some(command) = self.command_mut(first) {
            if !command.reported {
                let Some(answer) = command.answer.as_ref().filter(|answer| answer.event <= events) else {
                    break;
                };
                endings.push((first, answer.result.clone()));
                command.reported = true;
            }
            let (next, deadline) = (command.next, command.deadline);
            if let Some(deadline) = deadline {
                self.deadlines.remove(&(deadline, first));
            }
            let Some(next) = next else {
                self.streams.remove(&stream);
                return;
            };
            first = next;
        }
        self.streams.insert(stream, (first, last));
    }

    /// Drops the first commands that are answered and reported.
    fn drop_ended(&mut self) {
        while self.commands.pop_front_if(|command| command.reported && command.answer.is_some()).is_some() {
            self.lowest = self.lowest.next();
        }
    }

    fn command_mut(&mut self, sequence: Sequence) -> Option<&mut Command> {
        let place = sequence.0.checked_sub(self.lowest.0)?;
        self.commands.get_mut(usize::try_from(place).ok()?)
    }

    fn place(&self, sequence: Sequence) -> usize {
        usize::try_from(sequence.since(self.lowest)).unwrap_or(usize::MAX)
    }
}

/// Returns whether the refusal has a temporary cause: the server is busy, its disk is full, or the client sends too much.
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
        NotLogged::Busy | NotLogged::Limit(_) => NotDone::Busy,
        NotLogged::TooLarge => NotDone::TooLarge,
        NotLogged::Forbidden => NotDone::Forbidden,
        NotLogged::Malformed => NotDone::Malformed,
        NotLogged::Level => NotDone::UnknownKind,
        NotLogged::Full => NotDone::Full,
    })
}

#[cfg(test)]
mod tests {
    use atomix_protocol::envelope::Operation;

    use super::*;

    const SESSION: SessionId = SessionId(7);
    const NONE: Index = Index::ZERO;

    fn done(index: u64) -> Result<Outcome, SessionError> {
        Ok(Outcome { index: Index(index), body: Bytes::new() })
    }

    /// A command of an instance; zero for none.
    fn command_of(instance: u64) -> Bytes {
        if instance == 0 {
            return Bytes::new();
        }
        let operation = Operation { instance: InstanceId(instance), number: 1 };
        Envelope::Operation(operation, Bytes::new()).encode()
    }

    fn send_all(window: &mut Window) -> Vec<Bytes> {
        window.send(Sequence::ZERO, window.last_submitted(), SESSION, Index(3))
    }

    /// Creates a window with one sent command for each of `instances`.
    fn sent(instances: &[u64]) -> Window {
        let mut window = Window::new();
        for instance in instances {
            window.submit(command_of(*instance), None);
        }
        assert_eq!(send_all(&mut window).len(), instances.len());
        window
    }

    fn sequences(endings: &[Ending]) -> Vec<u64> {
        endings.iter().map(|(sequence, _)| sequence.0).collect()
    }

    fn answer(window: &mut Window, sequence: u64) -> Vec<u64> {
        sequences(&window.answer(Sequence(sequence), done(sequence), NONE))
    }

    #[test]
    fn s11_endings_come_in_order_of_submission() {
        let mut window = sent(&[5; 4]);
        assert_eq!(answer(&mut window, 2), []);
        assert_eq!(answer(&mut window, 3), []);
        assert_eq!(window.lowest_unanswered(), Sequence(1));
        assert_eq!(answer(&mut window, 1), [1, 2, 3]);
        assert_eq!(answer(&mut window, 1), []);
        assert_eq!((window.lowest_unanswered(), window.last_submitted()), (Sequence(4), Sequence(4)));
        assert_eq!(window.last_completed(), Sequence(3));
        assert!(window.awaits_answer());
        assert_eq!(answer(&mut window, 4), [4]);
        assert!(window.is_empty() && !window.awaits_answer() && window.streams.is_empty());
    }

    #[test]
    fn s11_e6_a_held_reply_holds_back_only_its_own_handle() {
        let mut window = sent(&[5, 0, 6, 5, 0, 6]);
        assert_eq!(answer(&mut window, 6), [], "behind 3");
        assert_eq!(answer(&mut window, 3), [3, 6]);
        assert_eq!(answer(&mut window, 5), [], "what belongs to no instance is a stream of its own");
        assert_eq!(answer(&mut window, 2), [2, 5]);
        assert_eq!(window.lowest_unanswered(), Sequence(1), "its reply is still to be kept (S4)");
        assert_eq!(answer(&mut window, 4), []);
        assert_eq!(window.submit(command_of(6), None), Sequence(7));
        assert_eq!(send_all(&mut window).len(), 2, "what is answered is not sent again");
        assert_eq!(answer(&mut window, 7), [7]);
        assert_eq!(answer(&mut window, 1), [1, 4]);
        assert!(window.is_empty() && window.streams.is_empty());
    }

    #[test]
    fn q2_a_reply_waits_for_its_event_and_holds_back_what_is_behind_it() {
        let mut window = sent(&[5, 6, 5, 5]);
        assert_eq!(window.release(Index(9)), []);
        assert_eq!(window.answer(Sequence(1), done(11), Index(11)), []);
        assert_eq!(sequences(&window.answer(Sequence(2), done(12), Index(9))), [2]);
        assert_eq!(window.answer(Sequence(3), done(13), Index(9)), [], "S11");
        assert_eq!(window.answer(Sequence(4), done(14), Index(14)), []);
        assert_eq!(window.release(Index(10)), []);
        assert_eq!((window.lowest_unanswered(), window.awaits_answer()), (Sequence(1), false));
        assert_eq!(sequences(&window.release(Index(11))), [1, 3]);
        assert_eq!(sequences(&window.release(Index(14))), [4]);
        assert!(window.is_empty() && window.waiting.is_empty());
    }

    #[test]
    fn s4_a_passed_deadline_is_unknown_and_the_command_stays() {
        let mut window = Window::new();
        let at = LocalTime::from_millis;
        let first = window.submit(Bytes::new(), None);
        let second = window.submit(Bytes::new(), Some(at(10)));
        let third = window.submit(Bytes::new(), Some(at(30)));
        send_all(&mut window);
        assert_eq!(window.next_deadline(), Some(at(10)));
        assert!(matches!(window.pass_deadlines(at(10))[..], [(Sequence(2), Err(SessionError::Unknown(_)))]));
        assert_eq!(send_all(&mut window).len(), 3);
        assert_eq!(window.retries(), 3);
        // A known answer is reported even if an earlier command is still unanswered.
        assert_eq!(window.answer(third, done(3), NONE), []);
        assert_eq!(window.pass_deadlines(at(30)), [(third, done(3))]);
        assert_eq!(sequences(&window.answer(first, done(1), NONE)), [1]);
        assert_eq!((window.len(), window.lowest_unanswered()), (2, second), "it is still to be answered");
        assert_eq!(window.answer(second, done(2), NONE), []);
        assert!(window.is_empty() && window.next_deadline().is_none() && window.streams.is_empty());
    }

    #[test]
    fn s4_q2_past_its_deadline_a_reply_does_not_overtake_its_event() {
        let mut window = Window::new();
        let at = LocalTime::from_millis;
        let first = window.submit(Bytes::new(), Some(at(10)));
        let second = window.submit(Bytes::new(), None);
        send_all(&mut window);
        assert_eq!(window.answer(first, done(8), Index(8)), []);
        assert_eq!(window.answer(second, done(9), NONE), []);
        let endings = window.pass_deadlines(at(10));
        assert!(matches!(endings[0], (Sequence(1), Err(SessionError::Unknown(_)))), "{endings:?}");
        assert_eq!(endings[1..], [(second, done(9))], "the earlier result was reported before");
        assert!(window.is_empty() && window.waiting.is_empty());
        assert_eq!(window.release(Index(8)), []);
    }

    #[test]
    fn s5_the_end_of_the_session_keeps_outcomes_apart() {
        let mut window = sent(&[0, 0, 0]);
        window.submit(Bytes::new(), None);
        assert_eq!(window.answer(Sequence(2), done(2), NONE), []);
        assert_eq!(window.answer(Sequence(3), done(3), Index(3)), []);
        let endings = window.abandon();
        assert!(matches!(endings[0], (Sequence(1), Err(SessionError::Unknown(_)))));
        assert_eq!(endings[1], (Sequence(2), done(2)));
        assert_eq!(
            endings[2],
            (Sequence(3), done(3)),
            "a known result is reported, even if its event is missing"
        );
        assert_eq!(endings[3], (Sequence(4), Err(SessionError::NotDone(NotDone::SessionEnded))));
        assert!(!window.awaits_answer() && window.release(Index(9)).is_empty());
    }

    #[test]
    fn s4_a_refused_command_is_sent_as_a_skip_from_then_on() {
        let mut window = sent(&[0, 0]);
        assert!(window.refuse(Sequence(1), NotLogged::Busy));
        assert!(!window.refuse(Sequence(1), NotLogged::Busy));
        assert!(!window.refuse(Sequence(3), NotLogged::Busy));
        let entries: Vec<_> = send_all(&mut window).iter().map(SessionEntry::decode).collect();
        assert!(matches!(entries[..], [Ok(SessionEntry::Skip(_)), Ok(SessionEntry::Command(..))]));
        assert_eq!(window.skipped(Sequence(1)), SessionError::NotDone(NotDone::Busy));
    }

    #[test]
    fn e2_commands_carry_the_acknowledgement() {
        let mut window = sent(&[0]);
        let Ok(SessionEntry::Command(header, _)) = SessionEntry::decode(&send_all(&mut window)[0]) else {
            panic!("a command")
        };
        assert_eq!((header.sequence, header.acknowledged_event), (Sequence(1), Index(3)));
    }

    #[test]
    fn answers_to_what_was_never_sent_are_not_believed() {
        let mut window = Window::new();
        window.submit(Bytes::new(), None);
        for sequence in [0, 1, 2, u64::MAX] {
            assert_eq!(window.answer(Sequence(sequence), done(1), NONE), []);
        }
        assert_eq!(window.len(), 1);
    }
}
