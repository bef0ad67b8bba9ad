//! Checks that the errors of real calls distinguish *not done*, *unknown* and *done*, even after `?` converts
//! them.

use std::sync::Arc;

use atomix::collections::queue::QueueSettings;
use atomix::coordination::group::{Task, Tasks};
use atomix::resource::{Handle, Registry, ResourceHandle, Sharing, management, open};
use atomix::*;
use atomix_testkit::loopback::{Loopback, ready};
use serde::{Deserialize, Serialize};

fn session() -> Arc<dyn Session> {
    Loopback::new(variables::register(coordination::register(collections::register(Registry::new()))))
        .session()
}

fn opened<H: ResourceHandle>(session: &Arc<dyn Session>, path: &str) -> H {
    ready(open(session, path, &Default::default(), Sharing::Shared)).expect("it opens")
}

/// Checks the effect of a call that fails, before and after its conversion.
#[track_caller]
fn check<T>(result: Result<T, impl HasEffect + Into<Error>>, effect: Effect) {
    let error = result.err().expect("the call fails");
    assert_eq!(error.effect(), effect);
    let error: Error = error.into();
    assert_eq!(error.effect(), effect, "{error}");
    assert!(effect == Effect::NotDone || !matches!(error, Error::Refused(_)), "{error}");
}

fn check_map(texts: &DistributedMap<u8, String>, numbers: &DistributedMap<u8, u8>) {
    let text = || ready(texts.get(&1)).expect("a text");
    ready(texts.put(&1, "text")).expect("done");
    check(ready(numbers.update(&1, |_| Some(1))), Effect::NotDone);
    check(ready(numbers.replace_value(&1, &1, &2)), Effect::NotDone);
    check(ready(numbers.put_if_absent(&1, &1)), Effect::NotDone);
    assert_eq!(text().as_deref(), Some("text"));
    check(ready(numbers.remove(&1)), Effect::Done);
    assert_eq!(text(), None);
    ready(texts.put(&1, "text")).expect("done");
    check(ready(numbers.replace(&1, &5)), Effect::Done);
    assert_eq!(ready(numbers.get(&1)), Ok(Some(5)));
}

#[test]
fn an_unreadable_entry_is_done_only_if_the_call_has_written() {
    let session = session();
    let (texts, numbers) = (opened(&session, "/map"), opened(&session, "/map"));
    check_map(&texts, &numbers);
    check(ready(texts.get(&1)), Effect::NotDone);

    let legacy = ready(Handle::open(&session, "/legacy", &(), Sharing::Shared)).expect("it opens");
    check_map(&DistributedMap::from_legacy(legacy.clone()), &DistributedMap::from_legacy(legacy));

    let texts: DistributedMultiMap<u8, String> = opened(&session, "/multimap");
    ready(texts.put(&1, "text")).expect("done");
    check(ready(opened::<DistributedMultiMap<u8, u8>>(&session, "/multimap").remove_all(&1)), Effect::Done);
    assert_eq!(ready(texts.len()), Ok(0));
}

#[test]
fn an_unreadable_value_is_done_only_if_the_call_has_written() {
    let session = session();
    ready(opened::<DistributedValue<String>>(&session, "/value").set("text")).expect("done");
    let number: DistributedValue<u8> = opened(&session, "/value");
    check(ready(number.update(|_| Some(1))), Effect::NotDone);
    check(ready(number.compare_and_set(Some(&1), None)), Effect::NotDone);
    check(ready(number.get_and_set(&5)), Effect::Done);
    assert_eq!(ready(number.get()), Ok(Some(5)));
}

#[test]
fn an_unreadable_item_is_done_only_if_it_was_removed() {
    let session = session();
    ready(opened::<DistributedQueue<String>>(&session, "/queue").push("text")).expect("done");
    let numbers: DistributedQueue<u8> = opened(&session, "/queue");
    check(ready(numbers.peek()), Effect::NotDone);
    check(ready(numbers.take()), Effect::NotDone);
    assert_eq!(ready(numbers.len()), Ok(1));
    check(ready(numbers.pop()), Effect::Done);
    assert_eq!(ready(numbers.len()), Ok(0));
}

#[test]
fn a_removal_that_stops_after_its_first_step_is_unknown() {
    let session = session();
    let map: DistributedMap<u16, ()> = opened(&session, "/map");
    (0..1_500).for_each(|key| drop(map.put(&key, &())));
    let removal = map.remove_range(..);
    assert_eq!(ready(map.len()), Ok(500));
    ready(management::delete(&session, "/map", false)).expect("deleted");
    check(ready(removal), Effect::Unknown);
    check(ready(map.remove_range(..)), Effect::NotDone);
}

#[test]
fn a_copy_that_stops_is_unknown_only_if_it_has_written() {
    let session = session();
    let (old, new): (DistributedMap<u8, u8>, DistributedMap<u8, u8>) =
        (opened(&session, "/old"), opened(&session, "/new"));
    ready(opened::<DistributedMap<u8, String>>(&session, "/old").put(&2, "text")).expect("done");
    check(ready(new.copy_from(&old)), Effect::NotDone);
    assert_eq!(ready(new.len()), Ok(0));
    ready(old.put(&1, &1)).expect("done");
    check(ready(new.copy_from(&old)), Effect::Unknown);
    assert_eq!(ready(new.len()), Ok(1));
}

#[test]
fn a_task_of_a_deleted_queue_may_have_been_done() {
    let session = session();
    let tasks = ready(DistributedTaskQueue::<u8>::open(&session, "/tasks", QueueSettings::default()))
        .expect("it opens");
    let outcome = tasks.submit_and_wait(&1);
    let _in_hand = ready(opened::<DistributedQueue<u8>>(&session, "/tasks").take()).expect("a task");
    ready(management::delete(&session, "/tasks", true)).expect("deleted");
    check(ready(outcome), Effect::Unknown);
    check(ready(tasks.submit_and_wait(&2)), Effect::NotDone);
}

#[derive(Serialize, Deserialize)]
struct Charge;

impl Task for Charge {
    const NAME: &'static str = "charge";
    type Output = ();
}

#[tokio::test(start_paused = true)]
async fn a_remote_task_that_began_may_have_run() {
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    let group = cluster.client().await.expect("connected").group::<()>("/workers").await.expect("it opens");
    let id = group.join().await.expect("joined").id().to_owned();
    let member = group.view().await.expect("a view").get(&id).expect("the view works").expect("a member");
    let (began, mut has_begun) = tokio::sync::mpsc::unbounded_channel();
    let serving = tokio::spawn(group.serve(Tasks::new().on(move |Charge| {
        began.send(()).expect("the test waits");
        std::future::pending()
    })));
    // The task is refused until the member serves it.
    let call = tokio::spawn(async move {
        loop {
            match member.execute(&Charge).await {
                Err(GroupError::NotRun(_)) => {}
                result => return result,
            }
        }
    });
    has_begun.recv().await;
    serving.abort();
    check(call.await.expect("no panic"), Effect::Unknown);
}
