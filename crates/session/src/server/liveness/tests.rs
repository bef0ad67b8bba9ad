//! Tests of how the leader tracks contact with sessions, confirms keep-alives and decides on expiry.

use super::*;

const HEARTBEAT: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_millis(1_000);
const ONE: SessionId = SessionId(1);
const TWO: SessionId = SessionId(2);

fn at(millis: u64) -> LocalTime {
    LocalTime::from_millis(millis)
}

fn elected(sessions: &[SessionId]) -> Liveness {
    let mut liveness = Liveness::new(HEARTBEAT);
    liveness.elected(at(0), &mut sessions.iter().map(|session| (*session, TIMEOUT)));
    liveness
}

/// Takes a step with every heartbeat through `until`. Returns the sessions that became due, and when.
fn run(liveness: &mut Liveness, from: u64, until: u64) -> Vec<(u64, SessionId)> {
    let steps = (from..=until).step_by(50);
    steps
        .flat_map(|millis| liveness.due(at(millis)).into_iter().map(move |session| (millis, session)))
        .collect()
}

#[test]
fn s7_a_session_is_due_after_its_timeout_and_once() {
    let mut liveness = elected(&[ONE, TWO]);
    liveness.contact(at(0), TWO, None, Round(1));
    run(&mut liveness, 0, 400);
    liveness.contact(at(400), TWO, None, Round(1));
    assert_eq!(run(&mut liveness, 400, 3_000), [(1_000, ONE), (1_400, TWO)]);
    assert_eq!(liveness.next_deadline(), None);
}

#[test]
fn s7_an_election_gives_everybody_a_full_timeout() {
    let mut liveness = elected(&[ONE]);
    run(&mut liveness, 0, 900);
    liveness.elected(at(900), &mut [(ONE, TIMEOUT)].into_iter());
    assert_eq!(run(&mut liveness, 900, 2_000), [(1_900, ONE)]);
    liveness.deposed();
    liveness.opened(at(2_000), TWO, TIMEOUT);
    liveness.await_events(at(2_000), ONE, Some(EntryNumber(7)), EntryNumber(7));
    assert_eq!(run(&mut liveness, 2_000, 9_000), []);
}

/// Lets 50 sessions return to an overloaded leader with each heartbeat, and keeps them in contact. Returns the due
/// sessions of 5 s.
fn admit(liveness: &mut Liveness, crowd: &[SessionId]) -> Vec<(u64, SessionId)> {
    let mut due = Vec::new();
    for (step, millis) in (50..=5_000).step_by(50).enumerate() {
        liveness.backlogged(HEARTBEAT);
        for session in crowd.iter().take(50 * (step + 1)) {
            liveness.contact(at(millis), *session, None, Round(1));
        }
        due.extend(run(liveness, millis, millis));
    }
    due
}

#[test]
fn s7_no_session_is_due_while_a_crowd_returns_to_a_new_leader() {
    // Session 1 is dead. The last of 3,000 others returns after three timeouts, and that of 99 after 100 ms.
    for (others, expected) in [(3_000, 4_000), (99, 1_100)] {
        let sessions = Vec::from_iter((1..=1 + others).map(SessionId));
        let due = admit(&mut elected(&sessions), &sessions[1..]);
        assert!(due == [(expected, ONE)], "{} sessions are due, first {:?}", due.len(), due.first());
    }
}

#[test]
fn s7_returns_postpone_an_expiry_by_twice_the_backlog_at_every_speed() {
    // Session 1 is dead, and its timeout has 100 steps. One of 300 idle sessions returns with each step.
    for step in [2, 20, 200, 2_000, 20_000].map(Duration::from_millis) {
        for (backlog_percent, expected) in [(0, 100), (1, 103), (25, 200), (50, 400), (100, 400)] {
            let mut liveness = Liveness::new(step);
            let idle = (2..=301).map(|session| (SessionId(session), 1_000 * step));
            liveness.elected(at(0), &mut idle.chain([(ONE, 100 * step)]));
            let due_at = (1..1_000).find(|&steps| {
                let now = at(0) + steps * step;
                liveness.backlogged(step * backlog_percent / 100);
                liveness.contact(now, SessionId(1 + u64::from(steps)), None, Round(1));
                liveness.due(now) == [ONE]
            });
            assert_eq!(due_at, Some(expected), "{backlog_percent} % of {step:?}");
        }
    }
}

#[test]
fn s7_a_lasting_overload_keeps_no_dead_session_alive() {
    for step in [2, 200, 20_000].map(Duration::from_millis) {
        let mut liveness = Liveness::new(step);
        liveness.elected(at(0), &mut [ONE, TWO].into_iter().map(|session| (session, 100 * step)));
        let due_at = (1..1_000).find(|&steps| {
            let now = at(0) + steps * step;
            liveness.backlogged(step);
            liveness.contact(now, TWO, None, Round(1));
            liveness.due(now) == [ONE]
        });
        assert_eq!(due_at, Some(101), "only the first contact of a session is a return");
    }
}

#[test]
fn s7_a_crowd_has_the_sessions_of_earlier_leaders_and_no_new_ones() {
    for (is_established, expected) in [(false, 1_500), (true, 1_000)] {
        let mut liveness = elected(&[ONE, TWO]);
        if is_established {
            liveness.contact(at(0), TWO, None, Round(1));
        }
        let sessions = Vec::from_iter((2..502).map(SessionId));
        sessions.iter().for_each(|session| liveness.opened(at(0), *session, TIMEOUT));
        assert_eq!(admit(&mut liveness, &sessions), [(expected, ONE)]);
    }
}

#[test]
fn s7_a_crowd_does_not_delay_the_end_of_a_session_that_was_given_up() {
    let sessions = Vec::from_iter((1..3_000).map(SessionId));
    let mut liveness = elected(&sessions);
    liveness.withhold(at(0), ONE);
    assert_eq!(admit(&mut liveness, &sessions[1..]), [(1_000, ONE)]);
}

#[test]
fn s7_a_stall_of_the_leader_counts_as_one_heartbeat() {
    let mut liveness = elected(&[ONE]);
    run(&mut liveness, 0, 500);
    assert_eq!(liveness.due(at(9_500)), []);
    assert_eq!(liveness.next_deadline(), Some(at(9_950)));
    assert_eq!(run(&mut liveness, 9_500, 12_000), [(9_950, ONE)]);
}

#[test]
fn s7_a_contact_after_a_stall_comes_before_the_expiry() {
    let mut liveness = elected(&[ONE]);
    run(&mut liveness, 0, 950);
    liveness.contact(at(5_000), ONE, Some(1), Round(1));
    assert_eq!(run(&mut liveness, 5_000, 5_950), []);
    assert_eq!(run(&mut liveness, 6_000, 6_000), [(6_000, ONE)]);
}

#[test]
fn s6_only_a_round_begun_afterwards_confirms() {
    let mut liveness = elected(&[ONE, TWO]);
    liveness.contact(at(10), ONE, Some(1), Round(5));
    liveness.contact(at(20), ONE, Some(2), Round(6));
    liveness.contact(at(20), TWO, Some(7), Round(6));
    liveness.contact(at(30), ONE, Some(3), Round(6));
    assert_eq!(liveness.confirmed(Round(5)), []);
    assert_eq!(liveness.confirmed(Round(6)), [(ONE, 1)]);
    assert_eq!(liveness.confirmed(Round(9)), [(ONE, 3), (TWO, 7)]);
    assert_eq!(liveness.confirmed(Round(10)), []);
}

#[test]
fn s6_nothing_is_confirmed_once_an_expiry_was_proposed() {
    let mut liveness = elected(&[ONE]);
    run(&mut liveness, 0, 950);
    liveness.contact(at(950), TWO, Some(1), Round(1));
    assert_eq!(run(&mut liveness, 950, 1_000), [(1_000, ONE)]);
    liveness.contact(at(1_000), ONE, Some(1), Round(1));
    assert_eq!(liveness.confirmed(Round(2)), []);

    let mut liveness = elected(&[ONE]);
    liveness.contact(at(0), ONE, Some(1), Round(1));
    run(&mut liveness, 0, 1_000);
    assert_eq!(liveness.confirmed(Round(2)), []);
}

/// Sends a keep-alive from `ONE` with every heartbeat, and completes a round after each. Returns the
/// sessions that became due, and the keep-alives confirmed.
fn talk(liveness: &mut Liveness, from: u64, until: u64) -> (Vec<(u64, SessionId)>, Vec<u64>) {
    let (mut due, mut confirmed) = (Vec::new(), Vec::new());
    for millis in (from..=until).step_by(50) {
        liveness.contact(at(millis), ONE, Some(millis), Round(millis));
        confirmed.extend(liveness.confirmed(Round(millis + 1)).into_iter().map(|(_, contact)| contact));
        due.extend(liveness.due(at(millis)).into_iter().map(|session| (millis, session)));
    }
    (due, confirmed)
}

#[test]
fn e3_the_contacts_of_a_session_that_was_given_up_are_neither_heard_nor_confirmed() {
    let mut liveness = elected(&[ONE]);
    talk(&mut liveness, 0, 600);
    liveness.contact(at(600), ONE, Some(7), Round(600));
    liveness.withhold(at(600), ONE);
    assert_eq!(liveness.confirmed(Round(700)), [], "one that waits for its round does not count either");
    assert!(liveness.unconfirmed.is_empty());
    // The session gets one full timeout from then on, and no second one.
    assert_eq!(talk(&mut liveness, 650, 900), (vec![], vec![]));
    liveness.withhold(at(900), ONE);
    assert_eq!(talk(&mut liveness, 950, 3_000), (vec![(1_600, ONE)], vec![]));
}

#[test]
fn e6_contacts_count_again_once_it_has_acknowledged() {
    let mut liveness = elected(&[ONE]);
    liveness.await_events(at(0), ONE, Some(EntryNumber(7)), EntryNumber(7));
    assert_eq!(talk(&mut liveness, 0, 900), (vec![], vec![]));
    liveness.await_events(at(900), ONE, None, EntryNumber(7));
    let (due, confirmed) = talk(&mut liveness, 950, 1_100);
    assert_eq!((due, confirmed), (vec![], vec![950, 1_000, 1_050, 1_100]));
    liveness.await_events(at(1_150), ONE, None, EntryNumber(7));
    assert_eq!(run(&mut liveness, 1_150, 5_000), [(2_100, ONE)], "that was no contact");
}

#[test]
fn e6_a_session_that_is_gone_anyway_is_due_when_it_would_have_been() {
    let mut liveness = elected(&[ONE, TWO]);
    liveness.contact(at(0), TWO, None, Round(1));
    run(&mut liveness, 0, 800);
    liveness.await_events(at(800), ONE, Some(EntryNumber(7)), EntryNumber(7));
    liveness.await_events(at(800), TWO, Some(EntryNumber(7)), EntryNumber(7));
    liveness.contact(at(850), TWO, None, Round(1));
    assert_eq!(run(&mut liveness, 850, 5_000), [(1_000, ONE), (1_800, TWO)]);
    liveness.await_events(at(5_000), TWO, None, EntryNumber(7));
    assert_eq!(run(&mut liveness, 5_050, 9_000), [], "its expiry is in the log");
}

#[test]
fn e6_a_keep_alive_waits_only_for_the_events_before_it() {
    let mut liveness = elected(&[ONE]);
    liveness.contact(at(0), ONE, Some(1), Round(1));
    liveness.await_events(at(1), ONE, Some(EntryNumber(7)), EntryNumber(7));
    liveness.contact(at(2), ONE, Some(2), Round(1));
    liveness.await_events(at(3), ONE, Some(EntryNumber(7)), EntryNumber(8));
    liveness.contact(at(4), ONE, Some(3), Round(1));
    assert_eq!(liveness.confirmed(Round(2)), [(ONE, 1)]);
    assert_eq!(liveness.confirmed(Round(3)), []);
    liveness.await_events(at(5), ONE, Some(EntryNumber(8)), EntryNumber(8));
    assert_eq!(liveness.confirmed(Round(4)), [(ONE, 2)]);
    // The client never acknowledges the second event. Its session outlasts the last confirmed keep-alive.
    assert_eq!(talk(&mut liveness, 50, 3_000), (vec![(1_050, ONE)], vec![]));
}

#[test]
fn e6_a_session_that_always_owes_an_event_has_each_keep_alive_confirmed() {
    let mut liveness = elected(&[ONE]);
    for step in 1..=100 {
        let now = at(50 * step);
        // The client is always three events behind.
        liveness.await_events(now, ONE, Some(EntryNumber(step)), EntryNumber(step + 2));
        liveness.contact(now, ONE, Some(step), Round(step));
        let expected = Vec::from_iter((step > 3).then(|| (ONE, step - 3)));
        assert_eq!((liveness.confirmed(Round(step + 1)), liveness.due(now)), (expected, vec![]));
    }
}

#[test]
fn a_flood_of_contacts_is_merged_into_the_latest() {
    let mut liveness = elected(&[ONE]);
    for contact in 1..=100 {
        liveness.contact(at(0), ONE, Some(contact), Round(contact));
    }
    assert_eq!(liveness.sessions[&ONE].contacts.len(), CONTACTS_WAITING);
    assert_eq!(liveness.confirmed(Round(8)), [(ONE, 7)]);
    assert_eq!(liveness.confirmed(Round(100)), []);
    assert_eq!(liveness.confirmed(Round(101)), [(ONE, 100)]);
}

#[test]
fn s8_what_ended_is_forgotten() {
    let mut liveness = elected(&[ONE, TWO]);
    liveness.contact(at(0), ONE, Some(1), Round(1));
    liveness.ended(ONE);
    liveness.ended(ONE);
    assert_eq!(liveness.confirmed(Round(2)), []);
    assert_eq!(run(&mut liveness, 0, 2_000), [(1_000, TWO)]);
    liveness.ended(TWO);
    assert!(liveness.sessions.is_empty() && liveness.checks.is_empty() && liveness.unconfirmed.is_empty());
}
