//! Tests election candidates that attach data, and the reads and watches that return it (L24).

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use atomix_resource::grant::{Exclusive, Grants, Refusal, Verdict};
use atomix_resource::management::delete;
use atomix_resource::parts::Watchers;
use atomix_resource::stream::StreamEnd;
use atomix_resource::{Bytes, Handle, Registry, Resource, ResourceError, Session, Sharing};
use atomix_testkit::loopback::{Loopback, ready};

use crate::election::op::StandWith;
use crate::election::{DATA_BYTES, Election, LeaderWatch, LeaderWithData};
use crate::register::loopback;
use crate::{DistributedLeaderElection, LockError, register};

/// The highest operation of released elections.
const RELEASED: u16 = 9;

fn open(session: &Arc<dyn Session>) -> DistributedLeaderElection {
    ready(DistributedLeaderElection::open(session, "/e")).unwrap()
}

fn data_of(leader: Option<LeaderWithData>) -> Option<Option<String>> {
    leader.map(|leader| leader.data().unwrap())
}

fn next(leaders: &mut LeaderWatch) -> Poll<Option<Option<String>>> {
    let next = std::pin::pin!(leaders.next());
    next.poll(&mut Context::from_waker(Waker::noop())).map(|leader| data_of(leader.unwrap()))
}

fn with(data: &str) -> Poll<Option<Option<String>>> {
    Poll::Ready(Some(Some(data.into())))
}

#[test]
fn l24_a_watch_begins_with_the_leader_and_reports_each_vacancy() {
    let loopback = loopback();
    let sessions = [0; 3].map(|_| loopback.session());
    let mut first = ready(open(&sessions[0]).on_election_with("first")).unwrap();
    let mut plain = ready(open(&sessions[1]).on_election()).unwrap();
    let reader = open(&sessions[2]);
    let mut leaders = ready(reader.watch_with_data()).unwrap();
    assert_eq!([next(&mut leaders), next(&mut leaders)], [with("first"), Poll::Pending]);

    drop(ready(first.next()).unwrap());
    assert_eq!(next(&mut leaders), Poll::Ready(Some(None)), "a candidate without data leads");
    drop(ready(plain.next()).unwrap());
    assert_eq!(next(&mut leaders), Poll::Ready(None));
    let again = ready(first.next()).unwrap();
    assert_eq!(next(&mut leaders), with("first"));
    assert!(ready(reader.leader_with_data()).unwrap().unwrap().data::<u8>().is_err());
    ready(reader.evict(again.epoch())).unwrap();
    assert_eq!(next(&mut leaders), Poll::Ready(None), "an evicted leader is not named");

    ready(delete(&sessions[2], "/e", true)).unwrap();
    assert_eq!(
        [ready(leaders.next()), ready(leaders.next())],
        [Err(StreamEnd::Ended), Err(StreamEnd::Ended)]
    );
}

#[test]
fn the_successor_of_an_evicted_leader_waits_for_its_guard() {
    let loopback = loopback();
    let [first, second] = [0; 2].map(|_| open(&loopback.session()));
    let mut elections = ready(first.on_election()).unwrap();
    let evicted = ready(elections.next()).unwrap();
    let mut successor = ready(second.on_election()).unwrap();
    let mut next = std::pin::pin!(successor.next());
    assert_eq!(ready(second.evict(evicted.epoch())), Ok(true));
    let is_elected = next.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
    assert!(!is_elected, "two leaders have their guards");
    drop(evicted);
    assert!(ready(next).is_ok());
}

#[test]
fn a_slow_watch_names_neither_a_waiting_candidate_nor_a_former_leader() {
    let loopback = loopback();
    let mut leaders = ready(open(&loopback.session()).watch_with_data()).unwrap();
    assert_eq!(next(&mut leaders), Poll::Ready(None));
    let sessions = [0; 3].map(|_| loopback.session());
    let stand =
        |number: usize| ready(open(&sessions[number]).on_election_with(&format!("{number}"))).unwrap();
    let _candidates = [0, 1, 2].map(stand);
    loopback.expire(sessions[0].id());
    loopback.snapshot_and_restore(register(Registry::new()));
    assert_eq!([next(&mut leaders), next(&mut leaders)], [with("1"), Poll::Pending]);
}

#[test]
fn a_candidate_and_a_watch_go_on_after_a_recovery() {
    let loopback = loopback();
    let client = loopback.recovering();
    let election = open(&(client.clone() as Arc<dyn Session>));
    let mut leaders = ready(election.watch_with_data()).unwrap();
    let mut elections = ready(election.on_election_with("address")).unwrap();
    assert_eq!(next(&mut leaders), with("address"));
    drop(ready(elections.next()).unwrap());
    loopback.expire(client.id());
    loopback.recover(&client);
    let leadership = ready(elections.next()).unwrap();
    let leader = ready(leaders.next()).unwrap().unwrap();
    assert_eq!((leader.epoch(), leader.data().unwrap()), (leadership.epoch(), Some("address".to_owned())));
}

#[test]
fn data_is_rejected_until_an_upgrade_enables_it() {
    let loopback = Loopback::new(register(Registry::new()).as_of(Election::KIND, RELEASED));
    let election = open(&loopback.session());
    let refusal = ready(election.on_election_with("address")).unwrap_err();
    assert!(
        matches!(refusal, LockError::Resource(ResourceError::NotUnderstood { .. })) && refusal.is_not_done()
    );
    let _candidate = ready(election.on_election()).unwrap();
    assert!(ready(election.inspect()).unwrap().leader.is_some());
}

#[test]
fn a_state_has_the_released_form_unless_a_candidate_has_data() {
    let restore = |bytes: &[u8]| Election::restore(1, &Bytes::copy_from_slice(bytes));
    let empty = postcard::to_allocvec(&Election::create(()).unwrap()).unwrap();
    let released = (Grants::<Exclusive>::new(Exclusive::default()), Watchers::<()>::default());
    assert_eq!(empty, postcard::to_allocvec(&released).unwrap());
    assert!(restore(&empty).is_ok());
    let data = b"\x01\x09\x08\x07\x02ab";
    assert!(restore(&[&empty[..], data].concat()).is_ok());
    for damaged in [&b"\0"[..], &data[..6]] {
        assert!(restore(&[&empty[..], damaged].concat()).is_err());
    }
}

#[test]
fn data_has_a_limit_and_goes_with_its_candidate() {
    let loopback = loopback();
    let sessions = [0; 2].map(|_| loopback.session());
    let handle = ready(Handle::<Election>::open(&sessions[0], "/e", &(), Sharing::Shared)).unwrap();
    let too_large = StandWith { data: vec![0; DATA_BYTES + 1].into() };
    assert_eq!(ready(handle.command(&too_large)).unwrap().1, Verdict::Refused(Refusal::TooMany));
    let election = open(&sessions[1]);
    let text = "x".repeat(DATA_BYTES);
    assert_eq!(ready(election.on_election_with(&text)).unwrap_err(), LockError::DataTooLarge);

    let has_data = || loopback.snapshot().len() > DATA_BYTES / 2;
    drop(ready(election.on_election_with(&text[8..])).unwrap());
    assert!(!has_data());
    let _candidate = ready(election.on_election_with(&text[8..])).unwrap();
    assert!(has_data());
    loopback.expire(sessions[1].id());
    assert!(!has_data());
}
