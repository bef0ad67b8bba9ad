//! Tests what happens to a request whose timeout expires, for every stage in which a request can wait.

mod public_api;

use std::mem::take;
use std::time::Duration;

use super::sender::{A, B, Event, HOUR, ITSELF, MS, NAME, Peer, SECOND, Sender};
use crate::bus::BusError;
use crate::bus::handle::core::{Core, Output};
use crate::bus::handle::frame::{End, Frame, VERSION};
use crate::bus::handle::limits::SENT_BEFORE_OFFER;

/// This is shorter than all of the bus's own timers, so that none of them moves a request to another stage.
const TIMEOUT: Duration = Duration::from_millis(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Connecting,
    /// The first client no longer had a consumer, and the second one hasn't completed its handshake.
    ConnectingAfterRedirect,
    WaitingForSpace,
    WaitingForOwnSpace,
    WaitingBeforeOffer,
    /// Both consumers have as many unanswered requests as they are allowed.
    WaitingForWindow,
    /// The only consumer returned the request without having seen it.
    Rejected,
    Sent,
    SentToItself,
    SentBeforeOffer,
    /// The request spent half of its timeout waiting for space.
    SentAfterWaiting,
    /// The request spent half of its timeout at a client that then returned it.
    SentAfterRedirect,
}

/// Each stage, with the error that an awaited request fails with in that stage.
fn stages() -> [(Stage, BusError); 12] {
    [
        (Stage::Connecting, BusError::Unreachable(NAME.into())),
        (Stage::ConnectingAfterRedirect, BusError::Unreachable(NAME.into())),
        (Stage::WaitingForSpace, BusError::Busy),
        (Stage::WaitingForOwnSpace, BusError::Busy),
        (Stage::WaitingBeforeOffer, BusError::Busy),
        (Stage::WaitingForWindow, BusError::Busy),
        (Stage::Rejected, BusError::Busy),
        (Stage::Sent, BusError::TimedOut),
        (Stage::SentToItself, BusError::TimedOut),
        (Stage::SentBeforeOffer, BusError::TimedOut),
        (Stage::SentAfterWaiting, BusError::TimedOut),
        (Stage::SentAfterRedirect, BusError::TimedOut),
    ]
}

impl Stage {
    /// Returns the client that has the request in this stage, or that gets it next.
    fn client(self) -> u64 {
        match self {
            Stage::WaitingForOwnSpace | Stage::SentToItself => ITSELF,
            Stage::ConnectingAfterRedirect | Stage::SentAfterRedirect => B,
            _ => A,
        }
    }

    /// Returns a client in which the next request will get stuck in this stage.
    fn prepare(self) -> Sender {
        let mut sender = Sender::new(match self {
            Stage::WaitingForOwnSpace | Stage::SentToItself => &[ITSELF],
            Stage::ConnectingAfterRedirect | Stage::SentAfterRedirect | Stage::WaitingForWindow => &[A, B],
            _ => &[A],
        });
        match self {
            Stage::Connecting | Stage::ConnectingAfterRedirect => {
                sender.peers.insert(self.client(), Peer::Silent);
            }
            Stage::WaitingForSpace | Stage::WaitingForOwnSpace | Stage::SentAfterWaiting => {
                sender.fill_queue(HOUR);
            }
            Stage::WaitingBeforeOffer => {
                sender.peers.insert(A, Peer::BeforeOffer);
                (0..SENT_BEFORE_OFFER).for_each(|_| _ = sender.ask(HOUR));
            }
            Stage::WaitingForWindow => (0..2).for_each(|_| _ = sender.ask(HOUR)),
            Stage::SentBeforeOffer => _ = sender.peers.insert(A, Peer::BeforeOffer),
            Stage::Rejected | Stage::Sent | Stage::SentToItself | Stage::SentAfterRedirect => {}
        }
        sender
    }
}

/// A request that is stuck in one stage.
struct Stuck {
    sender: Sender,
    number: u64,
}

impl Stuck {
    /// Submits a request, and lets it wait in `stage` until one millisecond before its deadline.
    fn new(stage: Stage, is_one_way: bool) -> Self {
        let mut sender = stage.prepare();
        let number = sender.ask(TIMEOUT);
        if is_one_way {
            sender.detach(number);
        }
        sender.advance(TIMEOUT / 2);
        match stage {
            Stage::ConnectingAfterRedirect | Stage::SentAfterRedirect => {
                sender.reply(number, End::NoConsumer);
                sender.register(&[B]);
            }
            Stage::Rejected => sender.reply(number, End::Busy),
            Stage::SentAfterWaiting => sender.report_ready(A),
            _ => {}
        }
        sender.advance(TIMEOUT / 2 - MS);
        let mut stuck = Stuck { sender, number };
        let has_ended = stuck.events().iter().any(|event| matches!(event, Event::Ended(..)));
        assert!(!has_ended, "{stage:?}: the request ended before its deadline");
        stuck
    }

    /// Returns what has happened to this request since the last call.
    fn events(&mut self) -> Vec<Event> {
        let mut events = take(&mut self.sender.events);
        events.retain(|event| match event {
            Event::Sent(_, number)
            | Event::MarkedOneWay(_, number)
            | Event::Abandoned(_, number)
            | Event::Ended(number, _) => *number == self.number,
            _ => false,
        });
        events
    }

    /// Lets all consumers recover and answer what they have, and returns what happens to this request.
    fn events_after_recovery(&mut self) -> Vec<Event> {
        self.sender.recover();
        self.sender.advance(TIMEOUT);
        for client in [ITSELF, A, B] {
            self.sender.answer_all(client);
        }
        self.sender.advance(60 * SECOND);
        self.events()
    }
}

// Rule: L10
#[test]
fn a_request_that_times_out_or_is_abandoned_fails_according_to_its_stage_and_is_not_sent_later() {
    for (stage, error) in stages() {
        for is_abandoned in [false, true] {
            let row = format!("{stage:?}, abandoned: {is_abandoned}");
            let mut stuck = Stuck::new(stage, false);
            if is_abandoned {
                stuck.sender.abandon(stuck.number);
            } else {
                stuck.sender.advance(MS);
            }
            let mut expected = vec![Event::Ended(stuck.number, Err(error.clone()))];
            if error.is_unknown() && stage != Stage::SentBeforeOffer {
                expected.insert(0, Event::Abandoned(stage.client(), stuck.number));
            }
            assert_eq!(stuck.events(), expected, "{row}");
            assert_eq!(stuck.events_after_recovery(), [], "{row}: the request lives on after it failed");
        }
    }
}

// Rule: L10
#[test]
fn an_unsent_one_way_request_outlives_its_timeout() {
    for (stage, _) in stages().into_iter().filter(|(_, error)| error.is_not_done()) {
        let mut stuck = Stuck::new(stage, true);
        stuck.sender.advance(MS);
        assert_eq!(stuck.events(), [], "{stage:?}: a one-way request was dropped at its timeout");
        let (client, number) = (stage.client(), stuck.number);
        let mut expected = vec![Event::Sent(client, number), Event::Ended(number, Ok(Vec::new().into()))];
        if stage != Stage::WaitingBeforeOffer {
            expected.insert(1, Event::MarkedOneWay(client, number));
        }
        assert_eq!(stuck.events_after_recovery(), expected, "{stage:?}");
    }
}

// Rule: L10
#[test]
fn a_sent_one_way_request_is_forgotten_at_its_timeout_but_not_abandoned() {
    for (stage, error) in stages().into_iter().filter(|(_, error)| error.is_unknown()) {
        let mut stuck = Stuck::new(stage, true);
        stuck.sender.advance(MS);
        assert_eq!(stuck.events(), [Event::Ended(stuck.number, Err(error))], "{stage:?}");
        assert_eq!(stuck.events_after_recovery(), [], "{stage:?}: the request lives on after its timeout");
    }
}

#[test]
fn a_one_way_request_waits_for_space_indefinitely_and_is_forgotten_after_it_is_sent() {
    for seconds in [1, 15, 600] {
        let mut stuck = Stuck::new(Stage::WaitingForSpace, true);
        let number = stuck.number;
        stuck.sender.advance(seconds * SECOND);
        assert_eq!(stuck.events(), [], "after {seconds} s");
        stuck.sender.report_ready(A);
        assert_eq!(stuck.events(), [Event::Sent(A, number), Event::MarkedOneWay(A, number)], "{seconds} s");
        stuck.sender.advance(10 * SECOND);
        assert_eq!(stuck.events(), [Event::Ended(number, Err(BusError::TimedOut))], "after {seconds} s");
    }
}

// Rule: L10
#[test]
fn closing_the_bus_sends_waiting_one_way_requests_and_fails_the_others_according_to_their_stage() {
    for (stage, error) in stages() {
        for is_one_way in [false, true] {
            let mut stuck = Stuck::new(stage, is_one_way);
            stuck.sender.close();
            // A waiting request can only be sent on a connection that is already open.
            let is_connected = !matches!(
                stage,
                Stage::Connecting | Stage::ConnectingAfterRedirect | Stage::WaitingForOwnSpace
            );
            let is_flushed = is_one_way && error.is_not_done() && is_connected;
            let error =
                if is_flushed || error.is_unknown() { BusError::Disconnected } else { BusError::NotOpen };
            let events = stuck.events();
            let row = format!("{stage:?}, one-way: {is_one_way}: {events:?}");
            let sent = events.iter().filter(|event| matches!(event, Event::Sent(..))).count();
            assert_eq!(sent, usize::from(is_flushed), "{row}");
            assert_eq!(events.last(), Some(&Event::Ended(stuck.number, Err(error))), "{row}");
        }
    }
}

#[test]
fn requests_that_time_out_release_their_space_at_the_consumer() {
    for client in [A, ITSELF] {
        let mut sender = Sender::new(&[client]);
        for round in 1..=2 {
            sender.fill_queue(TIMEOUT);
            let next = sender.ask(HOUR);
            sender.advance(TIMEOUT - MS);
            assert!(!sender.held_by(client).contains(&next), "client {client}, round {round}: sent early");
            sender.advance(MS);
            assert!(sender.held_by(client).contains(&next), "client {client}, round {round}: not sent");
            sender.answer_all(client);
        }
    }
}

#[test]
fn a_request_with_a_zero_timeout_is_sent_if_the_consumer_has_space() {
    let mut sender = Sender::new(&[ITSELF]);
    let number = sender.ask(Duration::ZERO);
    assert_eq!(sender.events.first(), Some(&Event::Sent(ITSELF, number)));
    assert_eq!(sender.events.last(), Some(&Event::Ended(number, Err(BusError::TimedOut))));
}

#[test]
fn a_timeout_is_limited_to_one_year() {
    let mut sender = Sender::new(&[A]);
    let timed_out = Event::Ended(sender.ask(Duration::MAX), Err(BusError::TimedOut));
    sender.advance(365 * 24 * HOUR - MS);
    assert!(!sender.events.contains(&timed_out));
    sender.advance(MS);
    assert!(sender.events.contains(&timed_out));
}

#[test]
fn a_timeout_replaces_the_connection_only_if_nothing_arrived_on_it() {
    // Each row has the consumer's behavior, whether another request is using the connection, and the number
    // of connections that have been closed right after the timeout and after all requests have finished.
    for (peer, is_shared, closed) in
        [(Peer::Current, false, [0, 0]), (Peer::Silent, false, [1, 1]), (Peer::Silent, true, [0, 1])]
    {
        let row = format!("{peer:?}, shared: {is_shared}");
        let count = |sender: &Sender, wanted| sender.events.iter().filter(|event| **event == wanted).count();
        let mut sender = Sender::new(&[A]);
        sender.ask(TIMEOUT);
        if is_shared {
            sender.ask(HOUR);
        }
        sender.peers.insert(A, peer);
        sender.advance(TIMEOUT);
        assert_eq!(count(&sender, Event::Closed(A)), closed[0], "{row}");
        sender.recover();
        sender.ask(HOUR);
        sender.answer_all(A);
        assert_eq!(count(&sender, Event::Closed(A)), closed[1], "{row}");
        assert_eq!(count(&sender, Event::Dialed(A)), closed[1] + 1, "{row}");
    }
}

// Rule: L10
#[test]
fn a_request_is_redirected_or_fails_when_its_handshake_times_out() {
    for clients in [&[A][..], &[A, B]] {
        let mut sender = Sender::new(&clients[1..]);
        // Keep the other consumer busy, or the request would move there as soon as the first one stalls.
        sender.ask(HOUR);
        sender.register(clients);
        sender.peers.insert(A, Peer::Silent);
        let number = sender.ask(HOUR);
        sender.advance(SECOND - MS);
        assert!(!sender.events.contains(&Event::Closed(A)), "{clients:?}");
        sender.advance(MS);
        let expected = match clients {
            [_] => Event::Ended(number, Err(BusError::Unreachable(NAME.into()))),
            _ => Event::Sent(B, number),
        };
        for event in [Event::Closed(A), expected] {
            assert!(sender.events.contains(&event), "{clients:?}: no {event:?} in {:?}", sender.events);
        }
    }
}

#[test]
fn an_incoming_connection_is_closed_after_a_second_unless_its_handshake_completed() {
    for says_hello in [false, true] {
        let mut core = Core::new(ITSELF);
        let link = core.accepted(HOUR);
        core.tick(HOUR + SECOND - MS);
        assert_eq!(core.take_outputs(), [], "hello: {says_hello}");
        if says_hello {
            core.frame(HOUR + SECOND - MS, link, &Frame::Hello { version: VERSION, to: ITSELF }.encode());
        }
        core.tick(HOUR + SECOND);
        assert_eq!(core.take_outputs().contains(&Output::Close(link)), !says_hello, "hello: {says_hello}");
    }
}

#[test]
fn a_consumer_stalls_after_100_ms_or_a_quarter_of_the_timeout() {
    for (timeout, stalls_after) in [(40 * MS, 10 * MS), (400 * MS, 100 * MS), (HOUR, 100 * MS)] {
        let mut sender = Sender::new(&[A, B]);
        let number = sender.ask(timeout);
        sender.advance(stalls_after - MS);
        assert_eq!(take(&mut sender.events), [Event::Dialed(A), Event::Sent(A, number)], "{timeout:?}");
        sender.advance(MS);
        assert_eq!(sender.events, [Event::Probed { client: A, recall: 1 }], "{timeout:?}");
    }
}

#[test]
fn an_overdue_request_exceeds_the_window_only_of_a_consumer_that_has_responded() {
    for has_responded in [false, true] {
        let mut sender = Sender::new(&[A, B]);
        if has_responded {
            [(); 2].map(|()| sender.ask(HOUR)).into_iter().for_each(|number| sender.answer(number));
        }
        let window = if has_responded { 4 } else { 1 };
        (0..2 * window).for_each(|_| _ = sender.ask(HOUR));
        let number = sender.ask(TIMEOUT);
        let is_sent = |sender: &Sender| [A, B].iter().any(|client| sender.held_by(*client).contains(&number));
        sender.advance(TIMEOUT / 4 - MS);
        assert!(!is_sent(&sender), "responded: {has_responded}");
        sender.advance(MS);
        assert_eq!(is_sent(&sender), has_responded);
    }
}

#[test]
fn a_request_leaves_a_stalled_handshake_only_if_another_consumer_has_space() {
    for clients in [&[A][..], &[A, B]] {
        let mut sender = Sender::new(clients);
        sender.peers.insert(A, Peer::Silent);
        let number = sender.ask(HOUR);
        sender.advance(99 * MS);
        assert_eq!(take(&mut sender.events), [Event::Dialed(A)], "{clients:?}");
        sender.advance(MS);
        let moved = if clients.contains(&B) { vec![number] } else { Vec::new() };
        assert_eq!(sender.held_by(B), moved, "{clients:?}");
        sender.recover();
        assert_eq!([sender.held_by(A), sender.held_by(B)].concat(), [number], "{clients:?}");
    }
}

#[test]
fn nothing_is_recalled_from_a_connection_that_is_being_replaced() {
    let mut sender = Sender::new(&[A]);
    sender.ask(TIMEOUT);
    sender.ask(HOUR);
    sender.peers.insert(A, Peer::Silent);
    sender.advance(TIMEOUT);
    sender.events.clear();
    sender.register(&[A, B]);
    assert_eq!(sender.events, []);
}

#[test]
fn closing_the_bus_sends_a_waiting_one_way_request_to_another_client_rather_than_to_itself() {
    let mut sender = Sender::new(&[ITSELF, A]);
    let [_, _, waiting] = [(); 3].map(|()| sender.ask(HOUR));
    sender.detach(waiting);
    assert!(!sender.held_by(A).contains(&waiting));
    sender.close();
    assert!(sender.held_by(A).contains(&waiting));
}
