//! Tests how long the core waits for frozen servers, and for busy ones.

use atomix_protocol::relay::Destination;
use atomix_protocol::spares::{Announcement, Invitation};
use atomix_protocol::{Index, Term};

use super::*;

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

impl Rig {
    /// Passes time until the client closes a link. Returns that time in milliseconds.
    fn wait_for_close(&mut self, link: LinkId) -> u128 {
        let begun = self.now;
        while !self.drain().iter().any(|output| matches!(output, Output::Close(closed) if *closed == link)) {
            self.pass();
        }
        self.now.since(begun).as_millis()
    }

    fn wait_for_dial(&mut self) -> LinkId {
        loop {
            if let Some(Output::Dial(link, _)) =
                self.drain().into_iter().find(|o| matches!(o, Output::Dial(..)))
            {
                return link;
            }
            self.pass();
        }
    }

    fn with_three_servers() -> Self {
        let mut rig = Rig::connected();
        let addresses = ["leader", "b", "c"].map(Address::from).to_vec();
        let servers = Servers { configuration: Index(1), addresses };
        rig.respond(MAIN, ClientResponse::Servers(servers));
        rig
    }

    fn refer(&mut self, link: LinkId, leader: Option<&str>) {
        self.respond(link, ClientResponse::NotLeader { leader: leader.map(Address::from), term: Term(2) });
    }

    /// Creates a session that has lost its leader, and has dialled the first of three servers. The leader's
    /// link has closed, or was silent.
    fn searching(has_closed: bool) -> (Self, LinkId) {
        let mut rig = Rig::with_three_servers();
        if has_closed {
            rig.core.step(rig.now, Input::Closed(MAIN));
        }
        let link = rig.wait_for_dial();
        (rig, link)
    }
}

#[test]
fn a_client_leaves_a_silent_leader_sooner_if_it_is_near_and_later_if_it_was_slow() {
    // The session timeout, the times that the leader takes for the handshake, for opening the session and for
    // confirming a keep-alive, and how long the client then waits for a response.
    let table = [
        // The client waits for 360 ms plus four round trips. Only the handshake is a pure round trip.
        (TIMEOUT_MS, [1, 0, 45], 364),
        (TIMEOUT_MS, [1, 30, 45], 364),
        (TIMEOUT_MS, [20, 0, 20], 440),
        // That wait is capped at a quarter of the session timeout, but the cap is at least 200 ms.
        (1_000, [1, 0, 45], 250),
        (600, [1, 0, 45], 200),
        // A slow leader gets more time, up to half of the session timeout.
        (TIMEOUT_MS, [200, 0, 200], 800),
        (TIMEOUT_MS, [1, 0, 350], 700),
        (TIMEOUT_MS, [1, 0, 900], 1_500),
    ];
    for (timeout_ms, times, expected) in table {
        let [handshake, open, keep_alive] = times.map(millis);
        let mut rig = Rig::new(None);
        rig.greet_after(MAIN, handshake);
        rig.now = rig.now + open;
        rig.respond(MAIN, ClientResponse::Opened(Opened { attempt: 4, session: SESSION, timeout_ms }));
        rig.now = rig.now + keep_alive;
        rig.respond(MAIN, ClientResponse::Confirmed { contact: 1 });
        rig.submit(1);
        assert_eq!(rig.wait_for_close(MAIN), expected, "session timeout {timeout_ms}, times {times:?}");
    }
}

#[test]
fn consecutive_timeouts_of_the_main_connection_double_the_wait_on_both_connections() {
    let mut rig = Rig::with_reader();
    let mut link = MAIN;
    rig.submit(1);
    for expected in [(360, 500), (1_000, 1_000), (2_000, 2_000), (4_000, 4_000), (4_000, 4_000)] {
        let for_reader = rig.core.response_timeout(connection::LinkRole::Reader).as_millis();
        assert_eq!((rig.wait_for_close(link), for_reader), expected);
        rig.serve_until(millis(1_000), leader::only_attaches, |output| {
            matches!(request(output.clone()), Some(ClientRequest::KeepAlive(_)))
        });
        link = rig.core.bound_link().expect("the session is attached again");
    }
}

#[test]
fn s18_a_client_remembers_the_round_trip_to_a_leader_that_is_elected_again() {
    let round_trip = millis(20);
    let mut rig = Rig::new(None);
    rig.greet_after(MAIN, round_trip);
    let opened = Opened { attempt: 4, session: SESSION, timeout_ms: TIMEOUT_MS };
    rig.respond(MAIN, ClientResponse::Opened(opened));
    rig.respond(MAIN, ClientResponse::Confirmed { contact: 1 });
    let invitation = Invitation { term: Term(1), sessions: 64, voters: vec![(ServerId(1), "leader".into())] };
    rig.respond(MAIN, ClientResponse::Invitation(invitation));
    rig.refer(MAIN, None);
    rig.respond(MAIN, ClientResponse::Announcement(Announcement { term: Term(3) }));
    rig.respond(MAIN, attached());
    assert_eq!(rig.core.bound_link(), Some(MAIN), "the client returns to its former main connection");

    // Wait until the extra time for a new leader no longer applies.
    let end = rig.now + millis(2 * TIMEOUT_MS);
    loop {
        for request in rig.requests() {
            let ClientRequest::KeepAlive(alive) = request else { continue };
            rig.now = rig.now + round_trip;
            rig.respond(MAIN, ClientResponse::Confirmed { contact: alive.contact });
        }
        if rig.now >= end {
            break;
        }
        rig.pass();
    }
    rig.submit(1);
    assert_eq!(rig.wait_for_close(MAIN), 360 + 4 * round_trip.as_millis());
}

#[test]
fn after_a_slow_search_a_client_stays_patient_for_a_session_timeout() {
    for (later, expected) in [(0, 800), (TIMEOUT_MS / 2, 800), (TIMEOUT_MS, 500)] {
        let mut rig = Rig::new(None);
        rig.greet_after(MAIN, millis(200));
        rig.respond(
            MAIN,
            ClientResponse::Opened(Opened { attempt: 4, session: SESSION, timeout_ms: TIMEOUT_MS }),
        );
        let end = rig.now + millis(later);
        for contact in 1.. {
            rig.now = rig.now + millis(100);
            rig.respond(MAIN, ClientResponse::Confirmed { contact });
            if rig.now > end + millis(later.min(100)) {
                break;
            }
            rig.pass();
        }
        rig.submit(1);
        assert_eq!(rig.wait_for_close(MAIN), expected, "{later} ms after the search");
    }
}

#[test]
fn a_slow_handshake_gives_the_server_more_time_to_attach_the_session() {
    for (handshake, expected) in [(1, 250), (200, 800)] {
        let (mut rig, link) = Rig::searching(false);
        rig.greet_after(link, millis(handshake));
        assert_eq!(rig.wait_for_close(link), expected);
    }
}

#[test]
fn only_a_silent_server_that_has_accepted_the_connection_lengthens_the_next_attempt() {
    for (accepts, expected) in [(false, 250), (true, 1_000)] {
        let (mut rig, first) = Rig::searching(false);
        if accepts {
            rig.core.step(rig.now, Input::Dialed(first));
        }
        assert_eq!(rig.wait_for_close(first), 250);
        let second = rig.wait_for_dial();
        assert_eq!(rig.wait_for_close(second), expected);
    }
}

#[test]
fn a_client_that_is_late_itself_extends_an_attempt_up_to_the_handshake_timeout() {
    let (mut rig, link) = Rig::searching(false);
    let mut closes_after = |time| {
        rig.now = rig.now + millis(time);
        rig.core.step(rig.now, Input::Tick);
        rig.drain().iter().any(|output| matches!(output, Output::Close(closed) if *closed == link))
    };
    assert_eq!([400, 1_700, 2_100, 900].map(&mut closes_after), [false, false, false, true]);
}

#[test]
fn after_the_leaders_link_has_closed_the_other_servers_get_a_quarter_of_the_session_timeout() {
    let (mut rig, link) = Rig::searching(true);
    assert_eq!(rig.wait_for_close(link), u128::from(TIMEOUT_MS / 4));
}

#[test]
fn after_a_hand_over_only_a_named_successor_gets_a_quarter_of_the_session_timeout() {
    for (successor, expected) in [(Some("c"), TIMEOUT_MS / 4), (None, 250)] {
        let mut rig = Rig::with_three_servers();
        rig.refer(MAIN, successor);
        let link = rig.wait_for_dial();
        assert_eq!(rig.wait_for_close(link), u128::from(expected));
    }
}

#[test]
fn s17_a_busy_dial_gets_more_time_and_its_failure_leads_to_no_relay() {
    for (is_busy, expected) in [(false, 750), (true, 1_250)] {
        let mut rig = Rig::with_three_servers();
        rig.refer(MAIN, Some("c"));
        let to_leader = rig.wait_for_dial();
        if is_busy {
            rig.core.note_busy_dial(rig.now, to_leader, millis(500));
        }
        assert_eq!(rig.wait_for_close(to_leader), expected);
        let to_follower = rig.wait_for_dial();
        rig.send_hello(to_follower);
        rig.refer(to_follower, Some("c"));
        let request = Frame::Request(ClientRequest::Relay(Destination::Leader));
        let request = Output::Send(to_follower, request.encode(GroupId::DEFAULT));
        assert_eq!(rig.drain().contains(&request), !is_busy);
    }
}

/// Tokio polls sockets between two long steps of a task, but runs their readers only after the next step. The
/// driver may have a turn just before them.
#[test]
fn a_client_on_a_busy_runtime_keeps_its_link_and_its_validity() {
    for step in (10..TIMEOUT_MS / 5).step_by(10) {
        let mut rig = Rig::connected();
        let mut unread = std::collections::VecDeque::from([Vec::new(), Vec::new()]);
        for _ in 0..4 * TIMEOUT_MS / step {
            rig.now = rig.now + millis(step);
            unread.push_back(rig.requests());
            assert_eq!(rig.core.state(), SessionState::Connected, "steps of {step} ms");
            for request in unread.pop_front().unwrap() {
                let ClientRequest::KeepAlive(keep_alive) = request else { panic!("{request:?}") };
                rig.respond(MAIN, ClientResponse::Confirmed { contact: keep_alive.contact });
            }
        }
    }
}

#[test]
fn the_delays_of_timers_do_not_add_up_before_a_client_leaves() {
    let [exact, late] = [0, 2].map(|delay| {
        let mut rig = Rig::connected();
        rig.submit(1);
        while !rig.drain().contains(&Output::Close(MAIN)) {
            rig.now = rig.core.next_deadline().unwrap() + millis(delay);
            rig.core.step(rig.now, Input::Tick);
        }
        rig.now
    });
    assert_eq!(late, exact + millis(2));
}

#[test]
fn a_client_on_a_busy_runtime_leaves_a_silent_leader_after_five_turns() {
    let mut rig = Rig::connected();
    rig.submit(1);
    rig.drain();
    let closes = [400; 5].map(|step| {
        rig.now = rig.now + millis(step);
        rig.core.step(rig.now, Input::Tick);
        rig.drain().contains(&Output::Close(MAIN))
    });
    assert_eq!(closes, [false, false, false, false, true]);
}
