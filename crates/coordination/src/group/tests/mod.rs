//! Checks a group's guarantees in individual scenarios and against a simple model, and pins the encoding of
//! its operations and events.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::management::{Deleted, delete};
use atomix_resource::{Bytes, Handle, Index, InstanceId, Registry, Resource, Sequence, Session, Sharing};
use atomix_testkit::loopback::{Loopback, ready};
use proptest::{collection::vec, prelude::*};
use serde::{Deserialize, Serialize};
use test_histories::{Client, PATH};

use super::op::*;
use super::{Members, *};
use crate::register::loopback;

mod handles;
mod limits;
mod model;
mod serving;

type Texts = DistributedMembershipGroup<String>;

#[derive(Serialize, Deserialize)]
struct Double(u64);

impl Task for Double {
    const NAME: &'static str = "double";
    type Output = u64;
}

fn open(session: &Arc<dyn Session>) -> Texts {
    ready(Texts::open(session, "group")).unwrap()
}

fn poll<T>(future: &mut Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

fn ids<M>(members: &Members<M>) -> Vec<String> {
    members.all().unwrap().iter().map(|member| member.id().to_owned()).collect()
}

/// Runs `Double`, and counts how often.
fn doubling(runs: &Arc<Mutex<Vec<u64>>>) -> Tasks {
    let runs = runs.clone();
    Tasks::new().on(move |Double(number)| {
        runs.lock().unwrap().push(number);
        async move { 2 * number }
    })
}

#[test]
fn existing_members_are_notified_prior_to_that_members_join_completing() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let watching = open(&ada);
    let joining = open(&bob);
    let members = ready(watching.view()).unwrap();
    loopback.mute(ada.id());
    let data = "b".to_owned();
    let mut join = pin!(joining.join_as("bob", &data));
    assert!(poll(&mut join).is_pending(), "a live watcher does not know yet");
    assert_eq!(ids(&members), Vec::<String>::new());
    loopback.unmute(ada.id());
    assert_eq!(ids(&members), ["bob"]);
    assert!(matches!(poll(&mut join), Poll::Ready(Ok(_))));
}

#[test]
fn when_a_members_session_is_disconnected_remaining_members_will_be_notified_that_it_has_left() {
    let loopback = loopback();
    let session = loopback.session();
    let remaining = open(&loopback.session());
    let member = open(&session);
    _ = ready(remaining.join()).unwrap();
    let mut joined = ready(remaining.on_join()).unwrap();
    let mut left = ready(remaining.on_leave()).unwrap();
    for ends in [false, true] {
        let id = ready(member.join()).unwrap().id().to_owned();
        assert_eq!(ready(joined.next()).unwrap().id(), id);
        if ends {
            loopback.expire(session.id());
        } else {
            assert_eq!(ready(member.leave()), Ok(true));
        }
        assert_eq!(ready(left.next()).unwrap().id(), id);
        assert_eq!(ready(remaining.members()).unwrap().len(), 1);
    }
}

#[test]
fn a_watcher_that_does_not_answer_delays_a_join_by_its_session_timeout() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let watching = open(&ada);
    let joining = open(&bob);
    let _members = ready(watching.view()).unwrap();
    loopback.mute(ada.id());
    let data = String::new();
    let mut join = pin!(joining.join_with(&data));
    assert!(poll(&mut join).is_pending());
    loopback.expire(ada.id());
    assert!(matches!(poll(&mut join), Poll::Ready(Ok(_))));
}

#[test]
fn a_dropped_join_leaves_no_member() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let watching = open(&ada);
    let joining = open(&bob);
    let members = ready(watching.view()).unwrap();
    loopback.mute(ada.id());
    {
        let data = String::new();
        let mut join = pin!(joining.join_with(&data));
        assert!(poll(&mut join).is_pending());
    }
    loopback.unmute(ada.id());
    assert_eq!(ids(&members), Vec::<String>::new());
}

#[test]
fn an_id_belongs_to_the_last_client_that_joined_with_it() {
    let loopback = loopback();
    let (ada, bob) = (open(&loopback.session()), open(&loopback.session()));
    _ = ready(ada.join_as("x", &"a".into())).unwrap();
    let mut left = pin!(ada.left());
    assert!(poll(&mut left).is_pending());
    _ = ready(bob.join_as("x", &"b".into())).unwrap();
    assert!(poll(&mut left).is_ready());
    let members = ready(ada.members()).unwrap();
    assert_eq!(members[0].data().unwrap(), "b");
    assert_eq!(ready(ada.leave()), Ok(false));
    let refused = ready(bob.join_as("y", &"b".into())).unwrap_err();
    assert_eq!(refused, GroupError::NotJoined(JoinRefusal::IsMember("x".into())));
}

#[test]
fn a_persistent_member_is_dead_until_it_returns_or_is_forgotten() {
    let loopback = loopback();
    let watcher = open(&loopback.session());
    let session = loopback.session();
    let mut statuses = ready(watcher.on_status()).unwrap();
    let mut left = ready(watcher.on_leave()).unwrap();
    let group = open(&session).forget_after(Duration::from_secs(60));
    _ = ready(group.join_as("x", &"a".into())).unwrap();
    loopback.expire(session.id());
    assert_eq!(ready(statuses.next()).unwrap().status(), Status::Dead);
    loopback.advance(Duration::from_secs(50));
    let group = open(&loopback.session()).forget_after(Duration::from_secs(60));
    _ = ready(group.join_as("x", &"a".into())).unwrap();
    assert_eq!(ready(statuses.next()).unwrap().status(), Status::Alive);
    loopback.advance(Duration::from_secs(50));
    assert_eq!(ready(watcher.members()).unwrap().len(), 1);
    drop(group);
    loopback.advance(Duration::from_secs(61));
    assert_eq!(ready(left.next()).unwrap().id(), "x");
}

// Rule: L8
#[test]
fn a_task_runs_once_and_answers() {
    let loopback = loopback();
    let (worker, caller) = (open(&loopback.session()), open(&loopback.session()));
    let member = ready(worker.join_as("w", &String::new())).unwrap();
    let target = ready(caller.members()).unwrap().remove(0);
    let not_served = ready(target.execute(&Double(1))).unwrap_err();
    assert_eq!(not_served, GroupError::NotRun(TaskRefusal::NotServed));
    let runs = Arc::default();
    let mut serving = pin!(worker.serve(doubling(&runs)));
    assert_eq!(ready(member.serve_twice(&worker)), Err(GroupError::IsServing));
    let (mut first, mut second) = (pin!(target.execute(&Double(4))), pin!(target.execute(&Double(5))));
    assert!(poll(&mut first).is_pending() && poll(&mut serving).is_pending());
    assert_eq!((poll(&mut first), poll(&mut second)), (Poll::Ready(Ok(8)), Poll::Ready(Ok(10))));
    assert_eq!(*runs.lock().unwrap(), [4, 5]);
}

impl GroupMember<String> {
    /// A second call of `serve`.
    async fn serve_twice(&self, group: &Texts) -> Result<(), GroupError> {
        group.serve(Tasks::new().on(|Double(number)| async move { number })).await
    }
}

#[test]
fn a_scheduled_task_runs_after_10_seconds_and_waits_for_a_dead_member() {
    let loopback = loopback();
    let session = loopback.session();
    let caller = open(&loopback.session());
    let worker = open(&session);
    let member = ready(worker.join_as("w", &String::new())).unwrap();
    let target = ready(caller.view()).unwrap().get("w").unwrap().unwrap();
    let runs = Arc::default();
    let mut serving = Box::pin(worker.serve(doubling(&runs)));
    let scheduled = ready(target.schedule(Duration::from_secs(10), &Double(1))).unwrap();
    let late = ready(target.schedule(Duration::from_secs(20), &Double(2))).unwrap();
    let cancelled = ready(target.schedule(Duration::from_secs(10), &Double(3))).unwrap();
    drop(ready(target.schedule(Duration::from_secs(10), &Double(4))).unwrap());
    assert_eq!(ready(cancelled.cancel()), Ok(true));
    let mut result = pin!(scheduled.result());
    loopback.advance(Duration::from_millis(9_999));
    assert!(poll(&mut serving.as_mut()).is_pending() && poll(&mut result).is_pending());
    assert!(runs.lock().unwrap().is_empty(), "too early");
    loopback.advance(Duration::from_millis(1));
    assert!(poll(&mut serving.as_mut()).is_pending());
    assert_eq!((poll(&mut result), &*runs.lock().unwrap()), (Poll::Ready(Ok(2)), &vec![1, 4]));
    loopback.expire(session.id());
    assert!(matches!(poll(&mut serving.as_mut()), Poll::Ready(Err(_))));
    drop((serving, member, worker));
    let mut result = pin!(late.result());
    loopback.advance(Duration::from_secs(30));
    assert!(poll(&mut result).is_pending(), "the member is dead");
    let worker = open(&loopback.session());
    _ = ready(worker.join_as("w", &String::new())).unwrap();
    let mut serving = pin!(worker.serve(doubling(&runs)));
    assert!(poll(&mut serving).is_pending());
    assert_eq!(poll(&mut result), Poll::Ready(Ok(4)));
}

// Rule: L8
#[test]
fn the_tasks_of_a_member_that_goes_are_lost() {
    let loopback = loopback();
    let session = loopback.session();
    let caller = open(&loopback.session());
    let worker = open(&session);
    _ = ready(worker.join_with(&String::new())).unwrap();
    let target = ready(caller.members()).unwrap().remove(0);
    let mut serving = pin!(worker.serve(Tasks::new().on(|Double(_)| std::future::pending())));
    let mut in_hand = pin!(target.execute(&Double(1)));
    assert!(poll(&mut serving).is_pending() && poll(&mut in_hand).is_pending());
    let mut delayed = Box::pin(ready(target.schedule(Duration::from_secs(99), &Double(2))).unwrap().result());
    loopback.expire(session.id());
    assert_eq!(poll(&mut in_hand), Poll::Ready(Err(GroupError::Lost { may_have_run: true })));
    assert_eq!(poll(&mut delayed.as_mut()), Poll::Ready(Err(GroupError::Lost { may_have_run: false })));
    let gone = ready(target.execute(&Double(3))).unwrap_err();
    assert_eq!(gone, GroupError::NotRun(TaskRefusal::NoMember));
}

#[test]
fn l8_no_other_member_can_finish_a_task_and_a_deletion_loses_it() {
    let loopback = loopback();
    let [ada, bob, cyd] = ["ada", "bob", "cyd"].map(|id| {
        let client = Client::<Group>::open(&loopback, &());
        let how = How::Persistent { id: id.into(), forget_after_ms: None };
        client.run(Join { how, data: Bytes::new() }).unwrap();
        assert!(client.run(Serve { names: vec!["t".into()] }));
        client
    });
    let execute = Execute { to: "bob".into(), name: "t".into(), body: Bytes::new(), after_ms: 0 };
    assert_eq!(bob.run(execute), Verdict::Waiting);
    for other in [ada, cyd] {
        assert!(!other.run(Finish { task: bob.index(), end: TaskEnd::Done(Bytes::new()) }));
    }
    assert_eq!(ready(delete(&loopback.session(), PATH, true)), Ok(Deleted::Gone));
    let verdict = Verdict::Granted(TaskEnd::Lost { may_have_run: true });
    assert!(
        bob.events().contains(&GroupEvent::Ended(GrantEvent::Decided { request: bob.sequence(), verdict }))
    );
}

#[test]
fn the_fate_of_a_former_id_does_not_concern_a_member() {
    let join =
        |id: &str| Join { how: How::Persistent { id: id.into(), forget_after_ms: None }, data: Bytes::new() };
    for (present, is_removed) in [("a", false), ("a", true), ("z", false), ("z", true)] {
        let loopback = loopback();
        let [client, other] = [0; 2].map(|_| Client::<Group>::open(&loopback, &()));
        client.run(join("former")).unwrap();
        assert!(client.run(Leave { how: Leaving::Stays }));
        client.run(join(present)).unwrap();
        if is_removed {
            assert!(other.run(Remove { id: "former".into() }));
        } else {
            other.run(join("former")).unwrap();
        }
        assert_eq!(client.events(), []);
        assert!(client.run(Leave { how: Leaving::Gone }), "{present}, {is_removed}");
    }
}

#[test]
fn l19_a_member_whose_session_an_operator_has_ended_gets_no_task() {
    let loopback = loopback();
    let (session, operator) = (loopback.session(), loopback.session());
    let (worker, caller) = (open(&session), open(&operator));
    _ = ready(worker.join_with(&String::new())).unwrap();
    let target = ready(caller.members()).unwrap().remove(0);
    let mut serving = pin!(worker.serve(Tasks::new().on(|Double(_)| std::future::pending())));
    assert!(poll(&mut serving).is_pending());
    ready(atomix_resource::revocation::end_session(&operator, session.id())).unwrap().unwrap();
    assert_eq!(ready(target.execute(&Double(1))), Err(GroupError::NotRun(TaskRefusal::Dead)));
}

#[test]
fn data_that_does_not_decode_is_an_error_of_that_member() {
    let loopback = loopback();
    _ = ready(
        ready(DistributedMembershipGroup::<u64>::open(&loopback.session(), "group"))
            .unwrap()
            .join_as("1", &7),
    )
    .unwrap();
    let group = open(&loopback.session());
    _ = ready(group.join_as("2", &"text".into())).unwrap();
    let members = ready(group.members()).unwrap();
    let data: Vec<_> = members.iter().map(|member| member.data().ok()).collect();
    // The first client has dropped its handle.
    assert_eq!((data, members[0].status()), (vec![None, Some("text".into())], Status::Dead));
}

#[test]
fn s14_a_member_joins_again_unless_its_id_has_moved() {
    let loopback = loopback();
    let watcher = open(&loopback.session());
    let clients = [0; 2].map(|_| loopback.recovering());
    let groups = clients.clone().map(|client| open(&(client as Arc<dyn Session>)));
    _ = ready(groups[0].join_as("kept", &"a".into())).unwrap();
    _ = ready(groups[1].join_as("moved", &"b".into())).unwrap();
    let runs = Arc::default();
    let mut serving = pin!(groups[0].serve(doubling(&runs)));
    for client in &clients {
        loopback.expire(client.id());
    }
    let successor = open(&loopback.session());
    _ = ready(successor.join_as("moved", &"c".into())).unwrap();
    for client in &clients {
        loopback.recover(client);
    }
    let members = ready(watcher.members()).unwrap();
    let found: Vec<_> =
        members.iter().map(|member| (member.id(), member.data().unwrap(), member.status())).collect();
    assert_eq!(found, [("kept", "a".into(), Status::Alive), ("moved", "c".into(), Status::Alive)]);
    assert!(poll(&mut pin!(groups[0].left())).is_pending() && poll(&mut pin!(groups[1].left())).is_ready());
    assert!(poll(&mut serving).is_pending());
    let mut result = pin!(members[0].execute(&Double(3)));
    assert!(poll(&mut result).is_pending() && poll(&mut serving).is_pending());
    assert_eq!(poll(&mut result), Poll::Ready(Ok(6)));
}

#[test]
fn s14_a_view_is_read_again_and_streams_get_the_differences() {
    let loopback = loopback();
    let client = loopback.recovering();
    let group = open(&(client.clone() as Arc<dyn Session>));
    let other = open(&loopback.session());
    _ = ready(other.join_as("a", &"1".into())).unwrap();
    let members = ready(group.view()).unwrap();
    let mut joined = ready(group.on_join()).unwrap();
    let mut left = ready(group.on_leave()).unwrap();
    loopback.expire(client.id());
    assert!(!members.is_confirmed());
    ready(other.leave()).unwrap();
    _ = ready(other.join_as("b", &"2".into())).unwrap();
    assert_eq!(ids(&members), ["a"]);
    loopback.recover(&client);
    assert_eq!((ids(&members), members.is_confirmed()), (vec!["b".to_owned()], true));
    assert_eq!((ready(joined.next()).unwrap().id(), ready(left.next()).unwrap().id()), ("b", "a"));
}

#[test]
fn s14_a_view_of_a_deleted_group_does_not_hold_up_a_recovery() {
    let loopback = loopback();
    let client = loopback.recovering();
    let group = open(&(client.clone() as Arc<dyn Session>));
    let members = ready(group.view()).unwrap();
    assert_eq!(ready(delete(&loopback.session(), "/group", true)), Ok(Deleted::Gone));
    loopback.expire(client.id());
    loopback.recover(&client);
    assert!(!members.is_confirmed());
}

#[test]
fn s14_a_member_that_has_not_heard_of_its_return_can_return_again() {
    let loopback = loopback();
    let [first, second, third, other] = [0; 4]
        .map(|_| ready(Handle::<Group>::open(&loopback.session(), "/group", &(), Sharing::Shared)).unwrap());
    let join =
        |handle: &Handle<Group>, how| ready(handle.command(&Join { how, data: Bytes::new() })).unwrap().1;
    let named = || How::Persistent { id: "a".into(), forget_after_ms: None };
    let again = || How::Again { id: "a".into(), persistence: Some(None), before: first.instance() };
    assert_eq!(join(&first, named()), Ok("a".into()));
    loopback.expire(first.session().id());
    assert_eq!(join(&second, again()), Ok("a".into()));
    loopback.expire(second.session().id());
    assert_eq!(join(&third, again()), Ok("a".into()));
    assert_eq!(join(&other, named()), Ok("a".into()));
    assert_eq!(join(&third, again()), Err(JoinRefusal::Moved));
}

#[test]
fn a_stream_that_is_not_polled_does_not_hold_up_the_view() {
    let loopback = loopback();
    let client = loopback.recovering();
    let group = open(&(client.clone() as Arc<dyn Session>));
    let other = open(&loopback.session());
    let mut joined = ready(group.on_join()).unwrap();
    loopback.expire(client.id());
    let mut next = pin!(joined.next());
    assert!(poll(&mut next).is_pending());
    _ = ready(other.join_as("b", &String::new())).unwrap();
    loopback.recover(&client);
    assert_eq!(ready(group.members()).unwrap().len(), 1);
    assert!(matches!(poll(&mut next), Poll::Ready(Ok(member)) if member.id() == "b"));
}

#[test]
fn a_dropped_join_leaves_a_persistent_member_as_it_was() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let watching = open(&ada);
    let joining = open(&bob);
    _ = ready(open(&loopback.session()).join_as("b", &"1".into())).unwrap();
    let members = ready(watching.view()).unwrap();
    assert_eq!(
        members.get("b").unwrap().unwrap().status(),
        Status::Dead,
        "its client has dropped its handle"
    );
    loopback.mute(ada.id());
    for id in ["b", "new"] {
        let data = "2".into();
        let mut join = pin!(joining.join_as(id, &data));
        assert!(poll(&mut join).is_pending());
    }
    loopback.unmute(ada.id());
    assert_eq!((ids(&members), members.all().unwrap()[0].status()), (vec!["b".to_owned()], Status::Dead));
}

#[test]
fn a_client_that_was_replaced_while_it_joined_is_no_member() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let watching = open(&ada);
    let joining = open(&bob);
    let successor = open(&loopback.session());
    let _members = ready(watching.view()).unwrap();
    loopback.mute(ada.id());
    let data = String::new();
    let mut first = pin!(joining.join_as("b", &data));
    let mut second = pin!(successor.join_as("b", &data));
    assert!(poll(&mut first).is_pending() && poll(&mut second).is_pending());
    loopback.unmute(ada.id());
    assert!(poll(&mut first).is_ready() && poll(&mut second).is_ready());
    assert!(poll(&mut pin!(joining.left())).is_ready() && poll(&mut pin!(successor.left())).is_pending());
}

#[test]
fn a_client_that_runs_tasks_stays_a_member_without_its_handle() {
    let loopback = loopback();
    let (watching, group) = (open(&loopback.session()), open(&loopback.session()));
    _ = ready(group.join()).unwrap();
    let runs = Arc::default();
    let mut serving = pin!(group.serve(doubling(&runs)));
    drop(group);
    assert!(poll(&mut serving).is_pending());
    assert_eq!(ready(watching.members()).unwrap().len(), 1);
}

#[test]
fn a_caller_that_has_missed_changes_still_hears_of_its_task() {
    let loopback = Loopback::new(crate::register(Registry::new()).as_of(atomix_session::EVENT_ROOM, 0));
    let ada = loopback.session();
    let group = open(&loopback.session());
    let calling = open(&ada);
    let runs = Arc::default();
    _ = ready(group.join()).unwrap();
    let mut serving = pin!(group.serve(doubling(&runs)));
    assert!(poll(&mut serving).is_pending());
    let members = ready(calling.view()).unwrap();
    let mut result = pin!(members.all().unwrap()[0].execute(&Double(4)));
    assert!(poll(&mut result).is_pending());
    loopback.mute(ada.id());
    let changing = open(&loopback.session());
    let data = "x".repeat(1 << 15);
    for _ in 0..300 {
        // From some point on, changes are not kept for the caller, and no join waits for it.
        let _ = poll(&mut pin!(changing.join_with(&data)));
    }
    assert!(poll(&mut serving).is_pending());
    loopback.unmute(ada.id());
    assert_eq!(poll(&mut result), Poll::Ready(Ok(8)));
    assert!(!members.is_confirmed(), "it has missed something");
}

#[derive(Clone, Debug)]
enum Step {
    Join(Option<u8>, u8),
    SetData(u8),
    Leave,
    Remove(u8),
    EndSession,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (proptest::option::weighted(0.7, 0u8..3), any::<u8>()).prop_map(|(id, data)| Step::Join(id, data)),
        1 => any::<u8>().prop_map(Step::SetData),
        2 => Just(Step::Leave),
        1 => (0u8..3).prop_map(Step::Remove),
        2 => Just(Step::EndSession),
    ]
}

/// A member: its data, its client while it is alive, and whether it is persistent.
type Found = (u8, Option<usize>, bool);

proptest! {
    #[test]
    fn a_group_has_the_members_that_its_model_has(steps in vec((0usize..3, step()), 1..test_sizes::pick(20_usize, 60))) {
        type Bytes = DistributedMembershipGroup<u8>;
        let loopback = loopback();
        let open = |session: &Arc<dyn Session>| ready(Bytes::open(session, "/g")).unwrap();
        let watcher = open(&loopback.session());
        let members = ready(watcher.view()).unwrap();
        let mut sessions = [0; 3].map(|_| loopback.session());
        let mut clients = sessions.clone().map(|session| open(&session));
        let mut model: BTreeMap<String, Found> = BTreeMap::new();
        for (client, step) in steps {
            let present = model.iter().find(|(_, (_, of, _))| *of == Some(client)).map(|(id, _)| id.clone());
            match step {
                Step::Join(id, data) => {
                    let id = id.map(|id| id.to_string());
                    let joined = ready(async {
                        match &id {
                            Some(id) => clients[client].join_as(id, &data).await,
                            None => clients[client].join_with(&data).await,
                        }
                    });
                    if let (Some(present), Some(id)) = (&present, &id) && present != id {
                        let refusal = JoinRefusal::IsMember(present.clone());
                        prop_assert_eq!(joined.unwrap_err(), GroupError::NotJoined(refusal));
                        continue;
                    }
                    let joined = joined.unwrap().id().to_owned();
                    prop_assert!(id.is_none_or(|id| id == joined) && present.is_none_or(|id| id == joined));
                    let is_persistent = joined.len() == 1;
                    model.insert(joined, (data, Some(client), is_persistent));
                }
                Step::SetData(data) => {
                    let changed = ready(clients[client].set_data(&data));
                    prop_assert_eq!(changed.is_ok(), present.is_some());
                    if let Some(id) = present {
                        model.entry(id).and_modify(|member| member.0 = data);
                    }
                }
                Step::Leave => {
                    prop_assert_eq!(ready(clients[client].leave()), Ok(present.is_some()));
                    present.map(|id| model.remove(&id));
                }
                Step::Remove(id) => {
                    let removed = ready(clients[client].remove(&id.to_string()));
                    prop_assert_eq!(removed, Ok(model.remove(&id.to_string()).is_some()));
                }
                Step::EndSession => {
                    loopback.close(sessions[client].id());
                    sessions[client] = loopback.session();
                    clients[client] = open(&sessions[client]);
                    model.retain(|_, (_, of, is_persistent)| *of != Some(client) || *is_persistent);
                    model.values_mut().filter(|(_, of, _)| *of == Some(client)).for_each(|(_, of, _)| *of = None);
                }
            }
            loopback.snapshot_and_restore(crate::register(Registry::new()));
            let found = members.all().unwrap();
            let found: Vec<_> = found.iter().map(|member| (member.id(), member.data().unwrap(), member.status())).collect();
            let status = |of: &Option<usize>| if of.is_some() { Status::Alive } else { Status::Dead };
            let expected: Vec<_> = model.iter().map(|(id, (data, of, _))| (id.as_str(), *data, status(of))).collect();
            prop_assert_eq!(found, expected);
        }
        for id in model.keys() {
            ready(watcher.remove(id)).unwrap();
        }
        loopback.assert_undone();
    }
}

#[test]
fn released_operations_never_change() {
    assert_eq!(GroupOperations::LIST, include_str!("../operations.txt"));
    assert_eq!(Group::KIND, "std/group");
    let data = Bytes::from_static(b"d");
    let id = "i".to_owned();
    let task = Index(300);
    let persistent = How::Persistent { id: id.clone(), forget_after_ms: Some(300) };
    let again = How::Again { id: id.clone(), persistence: Some(None), before: InstanceId(9) };
    let end = TaskEnd::Lost { may_have_run: true };
    let asked = (
        [How::Temporary, persistent, again].map(|how| Join { how, data: data.clone() }),
        (SetData { data: data.clone() }, Leave { how: Leaving::TakenBack }, Remove { id: id.clone() }),
        (Watch {}, Unwatch { watch: Sequence(7) }, Serve { names: vec![id.clone()] }),
        (StopServing { serve: Sequence(7) }, Finish { task, end: end.clone() }, Cancel { task: Sequence(7) }),
        Execute { to: id.clone(), name: id.clone(), body: data.clone(), after_ms: 300 },
        op::Members { after: Some(id.clone()) },
    );
    assert_eq!(
        postcard::to_allocvec(&asked).unwrap(),
        b"\0\x01d\x01\x01i\x01\xac\x02\x01d\x02\x01i\x01\0\x09\x01d\
          \x01d\x02\x01i\x07\x01\x01i\x07\xac\x02\x02\x01\x07\x01i\x01i\x01d\xac\x02\x01\x01i"
    );
    let listed = Listed { data: data.clone(), status: Status::Dead };
    let decided = GrantEvent::Decided { request: Sequence(7), verdict: Verdict::Granted(end) };
    let events = [
        GroupEvent::Member(id.clone(), listed),
        GroupEvent::Left(id.clone()),
        GroupEvent::Task { serve: Sequence(7), task, name: id, body: data },
        GroupEvent::Dismissed,
        GroupEvent::Ended(decided),
        GroupEvent::Deleted,
    ];
    assert_eq!(
        postcard::to_allocvec(&events).unwrap(),
        b"\0\x01i\x01d\x01\x01\x01i\x02\x07\xac\x02\x01i\x01d\x03\x04\0\x07\0\x02\x01\x05"
    );
}
