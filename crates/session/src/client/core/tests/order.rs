//! Tests that the results for each resource instance are reported in call order (S11).

use atomix_protocol::client::{NotAnswered, QueryHeader};

use super::*;

impl Rig {
    /// Submits a query of an instance.
    fn ask(&mut self, instance: u64, consistency: Consistency, deadline: Option<LocalTime>) -> u64 {
        self.core.query(self.now, call_of(instance), consistency, deadline).expect("there is room")
    }

    /// Returns the queries that were sent, each with its link.
    fn sent_queries(&mut self) -> Vec<(LinkId, QueryHeader)> {
        let query = |output: Output| match (&output, request(output.clone())) {
            (Output::Send(link, _), Some(ClientRequest::Query(header, _))) => Some((*link, header)),
            _ => None,
        };
        self.drain().into_iter().filter_map(query).collect()
    }

    /// Returns the ended calls in order, whatever their results.
    fn ended(&mut self) -> Vec<String> {
        let name = |output| match output {
            Output::Completed(sequence, _) => Some(format!("command {sequence}")),
            Output::Answered(number, _) => Some(format!("query {number}")),
            _ => None,
        };
        self.drain().into_iter().filter_map(name).collect()
    }
}

fn call_of(instance: u64) -> Bytes {
    Envelope::Operation(Operation { instance: InstanceId(instance), number: 1 }, Bytes::new()).encode()
}

#[test]
fn s11_a_reply_waits_for_an_earlier_read_of_its_instance_only() {
    let mut rig = Rig::with_reader();
    let read = rig.ask(5, Consistency::Sequential, None);
    let [own, other] = [5, 6].map(|instance| rig.submit(instance).0);
    let [(READER, query)] = rig.sent_queries()[..] else { panic!("one query goes to the follower") };
    rig.reply(own, 11, 0);
    assert_eq!(rig.reported(), [""; 0]);
    rig.reply(other, 12, 0);
    assert_eq!(rig.reported(), ["reply 2 at 12"]);
    rig.answer(READER, query.ticket, 12, 0);
    assert_eq!(rig.reported(), [format!("answer {read} at 12"), "reply 1 at 11".into()]);
}

#[test]
fn s11_a_read_behind_a_write_in_progress_goes_to_the_leader_and_sees_it() {
    for consistency in [Consistency::Sequential, Consistency::Causal] {
        let mut rig = Rig::with_reader();
        let write = rig.submit(5);
        let read = rig.ask(5, consistency, None);
        let [(MAIN, query)] = rig.sent_queries()[..] else { panic!("one query goes to the leader") };
        assert_eq!(query.after_sequence, write);
        rig.answer(MAIN, query.ticket, 11, 0);
        assert_eq!(rig.reported(), [""; 0]);
        rig.reply(write.0, 11, 0);
        assert_eq!(rig.reported(), ["reply 1 at 11".into(), format!("answer {read} at 11")]);
    }
}

#[test]
fn s11_a_causal_read_does_not_wait_for_a_write_of_another_instance() {
    let mut rig = Rig::with_reader();
    rig.submit(6);
    let read = rig.ask(5, Consistency::Causal, None);
    let [(READER, query)] = rig.sent_queries()[..] else { panic!("one query goes to the follower") };
    rig.answer(READER, query.ticket, 10, 0);
    assert_eq!(rig.reported(), [format!("answer {read} at 10")]);
}

#[test]
fn s11_q2_answers_that_have_overtaken_an_earlier_read_never_go_back_in_time() {
    use Consistency::{Linearizable, Sequential};
    let mut rig = Rig::with_reader();
    let reads = [Linearizable, Sequential, Linearizable, Sequential].map(|kind| rig.ask(5, kind, None));
    let sent = rig.sent_queries();
    let [(READER, second), (READER, _), (MAIN, first), (MAIN, third)] = sent[..] else { panic!("{sent:?}") };
    rig.answer(READER, second.ticket, 10, 0);
    assert_eq!(rig.reported(), [""; 0]);
    rig.answer(MAIN, first.ticket, 12, 0);
    // The three later reads are sent again together, so that one round trip ends them all.
    let again = rig.sent_queries();
    assert_eq!(
        Vec::from_iter(again.iter().map(|(link, query)| (*link, query.consistency))),
        [(MAIN, Linearizable); 3]
    );
    rig.answer(MAIN, third.ticket, 12, 0);
    for (_, query) in again {
        rig.answer(MAIN, query.ticket, 13, 0);
    }
    assert_eq!(rig.reported(), Vec::from_iter(reads[1..].iter().map(|read| format!("answer {read} at 13"))));
}

#[test]
fn s11_a_refusal_and_a_retry_keep_their_places() {
    let mut rig = Rig::connected();
    let [retried, forbidden] = [(); 2].map(|()| rig.ask(5, Consistency::Linearizable, None));
    let write = rig.submit(5);
    let sent = rig.sent_queries();
    for ((_, query), reason) in sent.iter().zip([NotAnswered::Busy, NotAnswered::Forbidden]) {
        rig.respond(MAIN, ClientResponse::NotAnswered { ticket: query.ticket, reason });
    }
    rig.reply(write.0, 11, 0);
    let ticket = ticket(&mut rig);
    rig.answer(MAIN, ticket, 11, 0);
    assert_eq!(rig.ended(), [format!("query {retried}"), format!("query {forbidden}"), "command 1".into()]);
}

#[test]
fn s11_timeouts_and_the_end_of_the_session_keep_the_order() {
    for times_out in [true, false] {
        let mut rig = Rig::connected();
        let deadline = rig.now + Duration::from_millis(10);
        let mut expected = Vec::new();
        for _ in 0..2 {
            expected.push(format!("query {}", rig.ask(5, Consistency::Linearizable, Some(deadline))));
            let sequence = rig.core.submit(rig.now, call_of(5), Some(deadline)).expect("there is room");
            expected.push(format!("command {sequence}"));
        }
        if times_out {
            rig.pass();
        } else {
            rig.respond(MAIN, ClientResponse::Ended { session: SESSION, reason: EndReason::Expired });
        }
        assert_eq!(rig.ended(), expected);
    }
}

#[test]
fn s11_a_read_that_times_out_frees_the_reply_behind_it() {
    let mut rig = Rig::with_reader();
    rig.ask(5, Consistency::Sequential, Some(rig.now + Duration::from_millis(10)));
    let write = rig.submit(5);
    rig.drain();
    rig.reply(write.0, 11, 0);
    rig.pass();
    assert_eq!(rig.reported(), ["failure", "reply 1 at 11"]);
}

#[test]
fn l25_an_outlived_session_is_left_to_its_timeout() {
    for is_outlived in [false, true] {
        let mut rig = Rig::connected();
        rig.core.set_outlived(is_outlived);
        rig.submit(5);
        rig.core.close_at_once(rig.now);
        assert_eq!(rig.requests().len(), if is_outlived { 0 } else { 2 });
        assert_eq!(rig.core.valid_until(), LocalTime::ZERO);
    }
}
