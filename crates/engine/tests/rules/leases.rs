//! Tests reads that the leader answers under its lease, without a round of heartbeats (R3).

use std::time::Duration;

use atomix_engine::{Input, Output, Read};
use atomix_protocol::client::{ClientRequest, ClientResponse, Consistency, QueryHeader};
use atomix_protocol::codec::Frame;
use atomix_protocol::{EntryNumber, LinkId, LocalTime, Sequence, SessionId};
use bytes::Bytes;

use crate::support::single_server::*;

/// A leader of one server with a lease, and a session on a link.
fn leader() -> (SingleServer, LinkId, SessionId) {
    leader_with(|options| options.raft.promise = Duration::from_millis(210))
}

fn read(rig: &mut SingleServer, link: LinkId, ticket: u64, after_index: EntryNumber) {
    let consistency = Consistency::Linearizable;
    let header = QueryHeader { ticket, consistency, after_index, after_sequence: Sequence::ZERO };
    rig.ask(link, ClientRequest::Query(header, Bytes::new()));
}

/// Tickets of queries that were answered without a condition.
fn answered(rig: &SingleServer, link: LinkId) -> Vec<u64> {
    let answers = rig.told(link).into_iter().filter_map(|told| match told {
        ClientResponse::Answer(header, _) => Some(header.ticket),
        _ => None,
    });
    answers.collect()
}

/// Tickets of answers that depend on the clock, each with its latest time and the read to give back after
/// that.
fn by_lease(rig: &SingleServer) -> Vec<(u64, LocalTime, Read)> {
    let answers = rig.outputs.iter().filter_map(|output| match output {
        Output::Answer { frame, not_after, read, .. } => match Frame::decode(frame) {
            Ok(Frame::Response(ClientResponse::Answer(header, _))) => {
                Some((header.ticket, *not_after, read.clone()))
            }
            other => panic!("{other:?}"),
        },
        _ => None,
    });
    answers.collect()
}

#[test]
fn r3_an_answer_by_lease_names_the_time_at_which_it_is_too_late() {
    let (mut rig, link, _) = leader();
    rig.wait(Duration::from_millis(60));
    let before = rig.outputs.len();
    read(&mut rig, link, 7, EntryNumber::ZERO);
    let (ticket, not_after, _) = by_lease(&rig).pop().expect("an answer");
    assert_eq!((ticket, answered(&rig, link), rig.outputs.len()), (7, vec![], before + 1));
    let left = not_after - rig.now;
    assert!(Duration::from_millis(100) < left && left <= Duration::from_millis(190), "{left:?}");
    assert_eq!(rig.engine.stats().reads_by_lease, 1);
}

#[test]
fn r3_an_answer_that_was_too_late_is_given_after_a_round() {
    let (mut rig, link, _) = leader();
    read(&mut rig, link, 7, EntryNumber::ZERO);
    let (_, not_after, late) = by_lease(&rig).pop().expect("an answer");
    // The machine was suspended, and its driver read the clock again.
    rig.now = not_after + Duration::from_millis(1);
    rig.step(Input::TooLate(late.clone()));
    assert_eq!((answered(&rig, link), by_lease(&rig).len()), (vec![7], 1));
    assert_eq!(rig.engine.stats().reads_too_late, 1);
    // The client has disconnected.
    rig.step(Input::Closed(link));
    rig.step(Input::TooLate(late));
    assert_eq!(answered(&rig, link), [7]);
}

#[test]
fn r3_a_read_that_waited_for_longer_than_the_lease_is_confirmed_again() {
    let (mut rig, link, session) = leader();
    let next = rig.engine.table().applied_number().next();
    read(&mut rig, link, 7, next);
    rig.hear(link, &command(session, 1));
    // The machine is suspended before the command is applied.
    rig.now = rig.now + Duration::from_millis(300);
    rig.write();
    assert_eq!((answered(&rig, link), by_lease(&rig).len()), (vec![7], 0));
    assert_eq!((rig.engine.stats().reads_too_late, rig.engine.stats().reads_by_lease), (1, 0));
}
