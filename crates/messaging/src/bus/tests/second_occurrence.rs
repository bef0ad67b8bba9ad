//! Tests that a client's penalties, windows, flags and byte counts are reset when they should be, and only
//! then.

use std::mem::take;
use std::time::Duration;

use atomix_resource::Bytes;

use self::Step::*;
use super::sender::{A, B, Event, HOUR, ITSELF, MS, Peer, SECOND, Sender};
use crate::bus::handle::core::{Asker, Core, Notice, Output};
use crate::bus::handle::frame::{Body, End, Frame, VERSION};
use crate::bus::handle::limits::{MESSAGE_BYTES, UNREAD_BYTES};

/// Something that happens to the consumer under test. A second consumer, in client [`B`], always works.
///
/// A step that needs a request first waits until the consumer gets one.
#[derive(Clone, Copy, Debug)]
enum Step {
    Answers,
    /// The consumer answers a long backlog of requests, which raises its window to 12.
    AnswersBacklog,
    /// The consumer answers the requests that already timed out or were abandoned.
    AnswersLate,
    Drops,
    DropsTwoTogether,
    DropsOneWay,
    /// The consumer drops the requests that already timed out.
    DropsLate,
    TimesOut,
    /// The application abandons a request after this many milliseconds.
    IsAbandoned(u32),
    Rejects,
    /// The consumer rejects one request and answers another.
    RejectsOneOfTwo,
    ReportsReady,
    Disconnects,
    RefusesConnection,
    /// The consumer gets a request despite its penalty, because the other consumer is missing.
    AnswersAsLastResort,
    /// The list of registrations changes in a way that doesn't affect the consumer.
    StaysRegistered,
    RegistersAgain,
    /// No requests are submitted for this many milliseconds.
    Idles(u32),
}

struct Scene {
    sender: Sender,
    /// The client that has the consumer under test.
    client: u64,
}

impl Scene {
    /// Starts with two consumers that have each answered one request, and then performs `steps`.
    fn after(client: u64, steps: &[Step]) -> Self {
        let mut scene = Scene { sender: Sender::new(&[client, B]), client };
        for _ in 0..2 {
            let number = scene.sender.ask(HOUR);
            scene.sender.answer(number);
        }
        for step in steps {
            scene.perform(*step);
            scene.sender.answer_all(B);
        }
        scene
    }

    /// Submits enough requests for the consumer to get a turn. Returns the number of the one that it gets.
    fn offer(&mut self, timeout: Duration) -> Option<u64> {
        (0..2).find_map(|_| {
            let number = self.sender.ask(timeout);
            self.sender.answer_all(B);
            self.sender.held_by(self.client).contains(&number).then_some(number)
        })
    }

    /// Waits until the consumer gets a request, and returns the request's number.
    fn request(&mut self, timeout: Duration) -> u64 {
        for _ in 0..20 {
            if let Some(number) = self.offer(timeout) {
                return number;
            }
            self.sender.advance(SECOND);
        }
        panic!("the consumer is skipped for more than 16 seconds");
    }

    /// Gives the consumer two requests, by keeping the other consumer equally busy.
    fn two_requests(&mut self) -> [u64; 2] {
        (0..4).for_each(|_| _ = self.sender.ask(HOUR));
        self.sender.held_by(self.client).try_into().expect("the consumers take turns")
    }

    fn reply(&mut self, end: End) {
        let number = self.request(HOUR);
        self.sender.reply(number, end);
    }

    fn perform(&mut self, step: Step) {
        let client = self.client;
        match step {
            Answers => self.reply(End::Answered(Bytes::new())),
            AnswersBacklog => {
                // Both windows hold 4 requests. Each of the first ten answers then makes space for three of
                // the other 30, and adds 2 to the window. The last answer halves the window.
                (0..38).for_each(|_| _ = self.sender.ask(HOUR));
                self.sender.answer_all(client);
            }
            AnswersLate => self.sender.answer_all(client),
            Drops => self.reply(End::Unanswered),
            DropsTwoTogether => {
                self.two_requests().into_iter().for_each(|it| self.sender.reply(it, End::Unanswered))
            }
            DropsOneWay => {
                let number = self.request(HOUR);
                self.sender.detach(number);
                self.sender.reply(number, End::Unanswered);
            }
            DropsLate => {
                self.sender.held_by(client).into_iter().for_each(|it| self.sender.reply(it, End::Unanswered))
            }
            TimesOut => {
                self.request(SECOND);
                self.sender.advance(SECOND);
            }
            IsAbandoned(milliseconds) => {
                let number = self.request(HOUR);
                self.sender.advance(milliseconds * MS);
                self.sender.abandon(number);
            }
            Rejects => self.reply(End::Busy),
            RejectsOneOfTwo => {
                let [first, second] = self.two_requests();
                self.sender.reply(first, End::Busy);
                self.sender.answer(second);
            }
            ReportsReady => self.sender.report_ready(client),
            Disconnects => self.sender.disconnect(client),
            RefusesConnection => {
                self.sender.disconnect(client);
                self.sender.peers.insert(client, Peer::Down);
                assert_eq!(self.offer(HOUR), None);
                self.sender.recover();
            }
            AnswersAsLastResort => {
                let number = self.sender.ask(HOUR);
                self.sender.reply(number, End::NoConsumer);
                self.sender.answer(number);
            }
            StaysRegistered => self.sender.register(&[B, client]),
            RegistersAgain => {
                self.sender.register(&[B]);
                self.sender.register(&[client, B]);
            }
            Idles(milliseconds) => self.sender.advance(milliseconds * MS),
        }
    }
}

/// Checks that the consumer in `client` is skipped for exactly this many milliseconds after each history.
fn assert_penalties(client: u64, rows: &[(&[Step], u32)]) {
    for &(steps, milliseconds) in rows {
        let row = format!("client {client} after {steps:?}");
        let mut scene = Scene::after(client, steps);
        if milliseconds > 0 {
            scene.sender.advance((milliseconds - 1) * MS);
            assert_eq!(scene.offer(HOUR), None, "{row}: the penalty is shorter than {milliseconds} ms");
            scene.sender.advance(MS);
        }
        assert!(scene.offer(HOUR).is_some(), "{row}: the penalty is longer than {milliseconds} ms");
    }
}

#[test]
fn the_penalty_for_lost_requests_doubles_until_the_consumer_responds() {
    let rows: &[(&[Step], u32)] = &[
        (&[Drops], 1_000),
        (&[TimesOut], 1_000),
        (&[IsAbandoned(100)], 1_000),
        (&[IsAbandoned(99)], 0),
        (&[DropsOneWay], 0),
        (&[Drops, Drops], 2_000),
        (&[Drops, TimesOut, IsAbandoned(100)], 4_000),
        (&[Drops; 5], 16_000),
        (&[Drops; 7], 16_000),
        // Requests that are lost during one penalty count once.
        (&[DropsTwoTogether], 1_000),
        (&[DropsTwoTogether, Drops], 2_000),
        // A response ends the penalty and resets the backoff, even if the response comes too late.
        (&[Drops, Drops, Answers, Drops], 1_000),
        (&[Drops, Drops, AnswersAsLastResort], 0),
        (&[TimesOut, TimesOut, AnswersLate], 0),
        (&[IsAbandoned(100), AnswersLate], 0),
        (&[TimesOut, TimesOut, AnswersLate, TimesOut], 1_000),
        (&[TimesOut, AnswersLate, TimesOut, AnswersLate], 0),
        (&[Drops, Drops, RegistersAgain, Drops], 1_000),
        // None of these events shows that the consumer works.
        (&[TimesOut, DropsLate], 1_000),
        (&[Drops, ReportsReady], 1_000),
        (&[Drops, Disconnects], 1_000),
        (&[Drops, Drops, Idles(60_000), Drops], 4_000),
        (&[Drops, Drops, Rejects, Drops], 4_000),
        (&[Drops, Drops, Disconnects, Drops], 4_000),
        (&[Drops, Drops, StaysRegistered, Drops], 4_000),
    ];
    assert_penalties(A, rows);
    assert_penalties(ITSELF, rows);
}

#[test]
fn the_penalty_for_a_rejection_lasts_until_the_consumer_makes_progress() {
    let rows: &[(&[Step], u32)] = &[
        (&[Rejects], 5_000),
        (&[Rejects, Rejects], 5_000),
        (&[Rejects, StaysRegistered], 5_000),
        (&[Rejects, ReportsReady], 0),
        (&[Rejects, ReportsReady, Rejects], 5_000),
        (&[Rejects, ReportsReady, Rejects, ReportsReady], 0),
        // The queue may still be full after these events, so a brief pause remains.
        (&[RejectsOneOfTwo], 50),
        (&[Rejects, Disconnects], 50),
    ];
    assert_penalties(A, rows);
}

#[test]
fn an_unreachable_client_is_avoided_until_a_connection_succeeds() {
    let rows: &[(&[Step], u32)] = &[
        (&[Disconnects], 0),
        (&[RefusesConnection], 5_000),
        (&[RefusesConnection, StaysRegistered], 5_000),
        (&[RefusesConnection, Idles(5_000), RefusesConnection], 5_000),
        (&[RefusesConnection, AnswersAsLastResort, Disconnects], 0),
        (&[RefusesConnection, Idles(1_000), AnswersAsLastResort, RefusesConnection], 5_000),
        (&[RefusesConnection, RegistersAgain], 0),
    ];
    assert_penalties(A, rows);
}

#[test]
fn a_window_shrinks_after_a_failure_or_a_pause_and_grows_again() {
    let rows: &[(&[Step], usize)] = &[
        (&[], 4),
        (&[RegistersAgain], 1),
        (&[AnswersBacklog], 12),
        (&[AnswersBacklog, StaysRegistered], 12),
        (&[AnswersBacklog, Answers], 6),
        (&[AnswersBacklog, Answers, Answers], 4),
        (&[AnswersBacklog, Idles(100)], 12),
        (&[AnswersBacklog, Idles(101)], 4),
        (&[AnswersBacklog, Idles(101), AnswersBacklog], 12),
        (&[AnswersBacklog, Rejects, ReportsReady], 1),
        (&[AnswersBacklog, Drops, Idles(1_000)], 1),
        (&[AnswersBacklog, TimesOut, Idles(1_000)], 1),
        (&[AnswersBacklog, Drops, Answers], 4),
        (&[AnswersBacklog, Drops, Answers, AnswersBacklog], 12),
    ];
    for &(steps, window) in rows {
        let mut sender = Scene::after(A, steps).sender;
        let before = sender.held_by(A).len();
        (0..50).for_each(|_| _ = sender.ask(HOUR));
        assert_eq!(sender.held_by(A).len() - before, window, "after {steps:?}");
    }
}

/// Returns how many requests each probe since the last call asked to have returned.
fn recalls(sender: &mut Sender) -> Vec<usize> {
    let recall = |event| if let Event::Probed { recall, .. } = event { Some(recall) } else { None };
    take(&mut sender.events).into_iter().filter_map(recall).collect()
}

#[test]
fn a_consumer_is_probed_once_each_time_it_stalls() {
    // Requests are recalled only if another consumer has space for them.
    for (client, has_other, recall) in [(A, false, 0), (A, true, 4), (ITSELF, false, 0), (ITSELF, true, 4)] {
        let mut scene = Scene::after(client, &[]);
        if !has_other {
            scene.sender.register(&[client]);
        }
        for round in 1..=2 {
            let row = format!("client {client}, other consumer: {has_other}, round {round}");
            let number = scene.request(HOUR);
            scene.sender.advance(99 * MS);
            assert_eq!(recalls(&mut scene.sender), [0; 0], "{row}: probed early");
            scene.sender.advance(MS);
            assert_eq!(recalls(&mut scene.sender), [recall], "{row}");
            scene.sender.report_ready(client);
            scene.sender.advance(10 * SECOND);
            assert_eq!(recalls(&mut scene.sender), [0; 0], "{row}: probed twice");
            scene.sender.answer(number);
        }
    }
}

#[test]
fn a_response_postpones_the_stall_but_another_request_does_not() {
    for (responds, stalls_after) in [(false, 40 * MS), (true, 100 * MS)] {
        let mut sender = Sender::new(&[A]);
        let first = sender.ask(HOUR);
        sender.advance(60 * MS);
        sender.ask(HOUR);
        if responds {
            sender.answer(first);
        }
        sender.advance(stalls_after - MS);
        assert_eq!(recalls(&mut sender), [0; 0], "responds: {responds}");
        sender.advance(MS);
        assert_eq!(recalls(&mut sender), [0], "responds: {responds}");
    }
}

#[test]
fn a_recall_is_repeated_only_after_a_request_came_back() {
    let mut scene = Scene::after(A, &[]);
    let [first, _] = scene.two_requests();
    let sender = &mut scene.sender;
    sender.answer_all(B);
    sender.advance(SECOND);
    assert_eq!(recalls(sender), [4]);
    sender.reply(first, End::Busy);
    assert_eq!(recalls(sender), [3], "the other consumer has the returned request, and space for three more");
    sender.answer_all(B);
    sender.advance(SECOND);
    assert_eq!(recalls(sender), [0; 0]);
}

#[test]
fn a_probe_that_was_skipped_is_sent_once_the_consumer_turns_out_to_support_it() {
    let mut sender = Sender::new(&[A]);
    sender.peers.insert(A, Peer::BeforeOffer);
    for round in 1..=2 {
        sender.fill_queue(HOUR);
        assert_eq!(recalls(&mut sender), [0; 0], "connection {round}");
        sender.tell(A, &Frame::OFFER);
        assert_eq!(recalls(&mut sender), [0], "connection {round}");
        sender.disconnect(A);
    }
}

#[test]
fn the_space_at_a_consumer_is_counted_from_zero_after_it_was_freed() {
    for cause in ["ready", "answers", "lost connection"] {
        let mut sender = Sender::new(&[A]);
        for round in 1..=3 {
            let [_, last] = sender.fill_queue(HOUR);
            let extra = sender.ask(HOUR);
            assert_eq!(sender.held_by(A).last(), Some(&last), "{cause}, round {round}");
            assert_eq!(recalls(&mut sender), [0], "{cause}, round {round}");
            match cause {
                "ready" => sender.report_ready(A),
                "answers" => sender.answer(last),
                _ => sender.disconnect(A),
            }
            assert_eq!(sender.held_by(A).last(), Some(&extra), "{cause}, round {round}");
            sender.answer_all(A);
        }
    }
}

#[test]
fn replies_are_acknowledged_once_per_mebibyte_after_the_consumers_offer() {
    let end = End::Answered(Bytes::from(vec![0; 400 << 10]));
    let reply = Frame::Reply { number: 1, end: end.map(|body| Body(body)) };
    let acknowledged = Event::Acknowledged { client: A, bytes: 3 * reply.encode().len() };
    for (peer, expected) in [(Peer::Current, &[3, 6][..]), (Peer::BeforeOffer, &[])] {
        let mut sender = Sender::new(&[A]);
        sender.peers.insert(A, peer);
        for count in 1..=7 {
            let number = sender.ask(HOUR);
            sender.reply(number, end.clone());
            let mut events = take(&mut sender.events).into_iter();
            let actual = events.find(|event| matches!(event, Event::Acknowledged { .. }));
            let expected = expected.contains(&count).then(|| acknowledged.clone());
            assert_eq!(actual, expected, "{peer:?}, reply {count}");
        }
    }
}

#[test]
fn replies_are_held_back_each_time_a_caller_falls_behind() {
    const REPLIES: usize = UNREAD_BYTES / MESSAGE_BYTES;
    let mut core = Core::new(ITSELF);
    let link = core.accepted(HOUR);
    // Returns the sizes of the frames that were sent, and the changes to whether the caller is behind.
    let outputs = |core: &mut Core| {
        let (mut sizes, mut changes) = (Vec::new(), Vec::new());
        for output in core.take_outputs() {
            match output {
                Output::Send(_, frame) => sizes.push(frame.len()),
                Output::Notify(Notice::Behind { is_behind, .. }) => changes.push(is_behind),
                _ => {}
            }
        }
        (sizes, changes)
    };
    let read = |core: &mut Core, bytes| core.frame(HOUR, link, &Frame::Read { bytes }.encode());
    core.frame(HOUR, link, &Frame::Hello { version: VERSION, to: ITSELF }.encode());
    read(&mut core, 0);
    core.take_outputs();
    let answer = End::Answered(Bytes::from(vec![0; MESSAGE_BYTES]));
    for round in 1..=2 {
        (0..REPLIES + 2).for_each(|_| core.answer(HOUR, Asker::Link(link, 1), answer.clone()));
        let (sizes, changes) = outputs(&mut core);
        assert_eq!((sizes.len(), changes), (REPLIES, vec![true]), "round {round}");
        let size = sizes[0];
        read(&mut core, size);
        assert_eq!(outputs(&mut core), (vec![size], vec![]), "round {round}: one read frees one reply");
        read(&mut core, REPLIES * size);
        assert_eq!(outputs(&mut core), (vec![size], vec![false]), "round {round}");
        read(&mut core, size);
    }
}
