//! Tests for `Window` in isolation from the rest of the core.

use atomix_protocol::envelope::Operation;

use atomix_protocol::session::SessionEntry;

use super::*;

const SESSION: SessionId = SessionId(7);
const NONE: EntryNumber = EntryNumber::ZERO;

fn done(index: u64) -> Result<Outcome, SessionError> {
    Ok(Outcome { index: EntryNumber(index).to_application(), body: Bytes::new() })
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
    while window.is_next_reserved().is_some() {
        window.admit_next();
    }
    let mut entries = Vec::new();
    window.send(Sequence::ZERO, window.last_submitted(), SESSION, EntryNumber(3), |header, body| {
        let command = |body| SessionEntry::Command(header, Bytes::copy_from_slice(body));
        entries.push(body.map_or(SessionEntry::Skip(header), command).encode());
    });
    entries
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

fn report(window: &mut Window, streams: impl IntoIterator<Item = Stream>) -> Vec<Ending> {
    let mut endings = Vec::new();
    for stream in streams {
        window.report(stream, Sequence(u64::MAX), |ending| endings.push(ending));
    }
    endings
}

fn answered(
    window: &mut Window,
    sequence: Sequence,
    result: Result<Outcome, SessionError>,
    event: EntryNumber,
) -> Vec<Ending> {
    let stream = window.answer(sequence, result, event);
    report(window, stream)
}

fn release(window: &mut Window, through: EntryNumber) -> Vec<Ending> {
    let streams = window.release(through);
    report(window, streams)
}

fn time_out(window: &mut Window) -> Vec<Ending> {
    let (ending, stream) = window.time_out().expect("a command has a deadline");
    [vec![ending], report(window, [stream])].concat()
}

fn answer(window: &mut Window, sequence: u64) -> Vec<u64> {
    sequences(&answered(window, Sequence(sequence), done(sequence), NONE))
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
    assert_eq!(release(&mut window, EntryNumber(9)), []);
    assert_eq!(answered(&mut window, Sequence(1), done(11), EntryNumber(11)), []);
    assert_eq!(sequences(&answered(&mut window, Sequence(2), done(12), EntryNumber(9))), [2]);
    assert_eq!(answered(&mut window, Sequence(3), done(13), EntryNumber(9)), [], "S11");
    assert_eq!(answered(&mut window, Sequence(4), done(14), EntryNumber(14)), []);
    assert_eq!(release(&mut window, EntryNumber(10)), []);
    assert_eq!((window.lowest_unanswered(), window.awaits_answer()), (Sequence(1), false));
    assert_eq!(sequences(&release(&mut window, EntryNumber(11))), [1, 3]);
    assert_eq!(sequences(&release(&mut window, EntryNumber(14))), [4]);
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
    assert_eq!(window.first_deadline(), Some((at(10), second)));
    assert!(matches!(time_out(&mut window)[..], [(Sequence(2), Err(SessionError::Unknown(_)))]));
    assert_eq!(send_all(&mut window).len(), 3);
    assert_eq!(window.retries(), 3);
    // A known answer is reported even if an earlier command is still unanswered.
    assert_eq!(answered(&mut window, third, done(3), NONE), []);
    assert_eq!(time_out(&mut window), [(third, done(3))]);
    assert_eq!(sequences(&answered(&mut window, first, done(1), NONE)), [1]);
    assert_eq!((window.len(), window.lowest_unanswered()), (2, second), "it is still to be answered");
    assert_eq!(answered(&mut window, second, done(2), NONE), []);
    assert!(window.is_empty() && window.first_deadline().is_none() && window.streams.is_empty());
}

#[test]
fn s4_q2_past_its_deadline_a_reply_does_not_overtake_its_event() {
    let mut window = Window::new();
    let at = LocalTime::from_millis;
    let first = window.submit(Bytes::new(), Some(at(10)));
    let second = window.submit(Bytes::new(), None);
    send_all(&mut window);
    assert_eq!(answered(&mut window, first, done(8), EntryNumber(8)), []);
    assert_eq!(answered(&mut window, second, done(9), NONE), []);
    let endings = time_out(&mut window);
    assert!(matches!(endings[0], (Sequence(1), Err(SessionError::Unknown(_)))), "{endings:?}");
    assert_eq!(endings[1..], [(second, done(9))], "the earlier result was reported before");
    assert!(window.is_empty() && window.waiting.is_empty());
    assert_eq!(release(&mut window, EntryNumber(8)), []);
}

#[test]
fn s5_the_end_of_the_session_keeps_outcomes_apart() {
    let mut window = sent(&[0, 0, 0]);
    window.submit(Bytes::new(), None);
    assert_eq!(answered(&mut window, Sequence(2), done(2), NONE), []);
    assert_eq!(answered(&mut window, Sequence(3), done(3), EntryNumber(3)), []);
    let endings = window.abandon();
    assert!(matches!(endings[0], (Sequence(1), Err(SessionError::Unknown(_)))));
    assert_eq!(endings[1], (Sequence(2), done(2)));
    assert_eq!(
        endings[2],
        (Sequence(3), done(3)),
        "a known result is reported, even if its event is missing"
    );
    assert_eq!(endings[3], (Sequence(4), Err(SessionError::NotDone(NotDone::SessionEnded))));
    assert!(!window.awaits_answer() && release(&mut window, EntryNumber(9)).is_empty());
}

#[test]
fn s4_a_refused_command_is_sent_as_a_skip_from_then_on() {
    let mut window = sent(&[0, 0]);
    assert!(window.refuse(Sequence(1), NotLogged::Busy, false));
    assert!(!window.refuse(Sequence(1), NotLogged::Busy, false));
    assert!(!window.refuse(Sequence(3), NotLogged::Busy, false));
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
    assert_eq!((header.sequence, header.acknowledged_event), (Sequence(1), EntryNumber(3)));
}

#[test]
fn answers_to_what_was_never_sent_are_not_believed() {
    let mut window = Window::new();
    window.submit(Bytes::new(), None);
    for sequence in [0, 1, 2, u64::MAX] {
        assert_eq!(answered(&mut window, Sequence(sequence), done(1), NONE), []);
    }
    assert_eq!(window.len(), 1);
}
