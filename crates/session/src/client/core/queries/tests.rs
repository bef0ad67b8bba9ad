//! Tests for `Queries` in isolation from the rest of the core.

use super::*;

const LINK: LinkId = LinkId(1);

fn at(millis: u64) -> LocalTime {
    LocalTime::from_millis(millis)
}

fn send(queries: &mut Queries, now: LocalTime, link: LinkId) -> Vec<u64> {
    let mut tickets = Vec::new();
    queries.send(now, link, EntryNumber(1), |_| true, |header, _| tickets.push(header.ticket));
    tickets
}

fn submit(queries: &mut Queries, deadline: Option<LocalTime>) -> u64 {
    let number = queries.submit(QueryRequest {
        body: Bytes::new(),
        instance: Some(InstanceId(5)),
        consistency: Consistency::Sequential,
        follows: Sequence(1),
        after_sequence: Sequence(1),
        deadline,
        leader_only: false,
    });
    assert!(queries.admit_next(at(0), Sequence(1)));
    number
}

#[test]
fn a_lost_link_means_a_fresh_ticket() {
    let mut queries = Queries::default();
    let number = submit(&mut queries, None);
    let [first] = send(&mut queries, at(0), LINK)[..] else { panic!("sent once") };
    assert!(queries.awaits_answer(LINK));
    queries.link_lost(at(1), LINK);
    let [second] = send(&mut queries, at(1), LinkId(2))[..] else { panic!("sent again") };
    assert_ne!(first, second);
    assert_eq!(queries.sent_on(LINK, first), None);
    assert_eq!(queries.sent_on(LINK, second), None);
    assert_eq!(queries.sent_on(LinkId(2), second), Some(number));
    queries.remove(number);
    assert_eq!(queries.in_flight(), 0);
}

#[test]
fn a_query_asked_in_vain_waits_longer_each_time() {
    let mut queries = Queries::default();
    let number = submit(&mut queries, None);
    let mut now = at(0);
    let mut pauses = Vec::new();
    for _ in 0..9 {
        assert_eq!(send(&mut queries, now, LINK).len(), 1, "sent when due");
        queries.retry(now, number, false);
        let next = queries.next_send(|_| true).expect("a retry is scheduled");
        pauses.push(next.since(now).as_millis());
        now = next;
    }
    assert_eq!(pauses, [0, 5, 10, 20, 40, 80, 160, 320, 320]);
}

#[test]
fn a_redirected_query_goes_to_the_leader_only() {
    let mut queries = Queries::default();
    let number = submit(&mut queries, None);
    send(&mut queries, at(0), LINK);
    queries.retry(at(0), number, true);
    queries.send(
        at(9),
        LINK,
        EntryNumber(1),
        |leader_only| !leader_only,
        |_, _| panic!("sent to a follower"),
    );
    assert_eq!(send(&mut queries, at(9), LINK).len(), 1);
}

#[test]
fn q2_an_answer_ahead_of_an_event_waits_for_it_whatever_becomes_of_its_link() {
    let mut queries = Queries::default();
    let numbers: Vec<u64> = (0..4).map(|_| submit(&mut queries, None)).collect();
    let tickets = send(&mut queries, at(0), LINK);
    let outcome = |index| Outcome { index: EntryNumber(index).to_application(), body: Bytes::new() };
    for (ticket, (event, index)) in tickets.iter().zip([(5, 9), (5, 7), (8, 8)]) {
        let number = queries.sent_on(LINK, *ticket).expect("it was sent");
        queries.answer(number, EntryNumber(event), Ok(outcome(index)));
        queries.hold(number, EntryNumber(event));
        assert_eq!(queries.sent_on(LINK, *ticket), None, "answered once");
    }
    queries.link_lost(at(1), LINK);
    assert_eq!(send(&mut queries, at(1), LINK).len(), 1, "the one that was not answered");
    assert_eq!((queries.release(EntryNumber(4)), queries.result(numbers[1], EntryNumber(4))), (vec![], None));
    assert_eq!(queries.release(EntryNumber(5)), [numbers[1], numbers[0]]);
    assert_eq!(queries.remove(numbers[1]), Some(Ok(outcome(7))));
    assert_eq!(queries.remove(numbers[0]), Some(Ok(outcome(9))));
    assert_eq!(queries.in_flight(), 2);
    assert_eq!(queries.abandon(), [(numbers[2], Sequence(1)), (numbers[3], Sequence(1))]);
    assert_eq!(queries.release(EntryNumber(100)), []);
}

#[test]
fn deadlines_and_the_end_leave_nothing_behind() {
    let mut queries = Queries::default();
    let first = submit(&mut queries, Some(at(5)));
    let second = submit(&mut queries, None);
    send(&mut queries, at(0), LINK);
    assert_eq!(queries.first_deadline(), Some((at(5), first)));
    assert_eq!((queries.remove(first), queries.first_deadline()), (None, None));
    assert_eq!(queries.first_of(InstanceId(5)), Some((second, Sequence(1))));
    assert_eq!(queries.abandon(), [(second, Sequence(1))]);
    assert!(!queries.awaits_answer(LINK) && queries.next_send(|_| true).is_none());
}
