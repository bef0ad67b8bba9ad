//! Tests the individual guarantees of task queues, and the encoding of their operations.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use atomix_resource::fencing::FenceRefusal;
use atomix_resource::grant::Wait;
use atomix_resource::management::{delete, exists};
use atomix_resource::{Handle, Index, Registry, ResourceError, Sequence, Sharing, open};
use atomix_testkit::loopback::{Loopback, ready};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};

use super::{Numbers, loopback, poll};
use crate::queue::op::*;
use crate::queue::*;
use crate::register::bulk_loopback;
use crate::{DistributedMap, MapError, register};

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Returns a registry with the rules of 0.1.3.
pub(super) fn without_evidence() -> Registry {
    let newer =
        ["(0.1.4 evidence)", "(0.1.5 last attempts)", "(0.1.6 bounded waits)", "(0.2.0 task control)"];
    newer.into_iter().fold(register(Registry::new()), |registry, feature| registry.as_of(feature, 0))
}

/// Returns a registry with the operations and rules of 0.1.6.
pub(super) fn rules_of_0_1_6() -> Registry {
    register(Registry::new()).as_of("std/queue", 48).as_of("(0.2.0 task control)", 0)
}

pub(super) fn defaults() -> QueueSettings {
    QueueSettings::default()
}

pub(super) fn numbers(loopback: &Loopback, settings: QueueSettings) -> Numbers {
    ready(Numbers::open(&loopback.session(), "/q", settings)).unwrap()
}

pub(super) fn take(tasks: &Numbers) -> Option<TakenTask<u8>> {
    ready(tasks.take_for(Duration::ZERO)).unwrap()
}

pub(super) fn only(tasks: &Numbers, state: TaskState) -> TaskInfo<u8> {
    let mut found = ready(tasks.list(state, None)).unwrap();
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

#[test]
fn waits_double_up_to_the_longest_and_differ_between_tasks() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().backoff(8 * SECOND, 64 * SECOND));
    ready(tasks.submit_all(0..20)).unwrap();
    for (attempt, wait) in (1..).zip([8, 16, 32, 64, 64, 64, 64]) {
        for _ in 0..20 {
            ready(take(&tasks).unwrap().fail(format!("error {attempt}"))).unwrap();
        }
        assert!(take(&tasks).is_none());
        let mut delays: Vec<_> =
            ready(tasks.list(TaskState::Waiting, None)).unwrap().iter().map(|task| task.delay).collect();
        assert!(
            delays.iter().all(|delay| (wait * SECOND * 7 / 8..=wait * SECOND * 9 / 8).contains(delay)),
            "{delays:?}"
        );
        delays.dedup();
        assert!(delays.len() > 15, "{delays:?}");
        loopback.advance(wait * SECOND * 9 / 8);
    }
    let errors = ready(tasks.list(TaskState::Waiting, None)).unwrap().remove(0).errors;
    assert!(
        errors.iter().map(ToString::to_string).eq((3..=7).map(|attempt| format!("error {attempt}"))),
        "{errors:?}"
    );
}

// Rule: L17
#[test]
fn a_late_result_counts_until_the_task_is_handed_out_again() {
    let loopback = loopback();
    let settings = defaults().patience(SECOND);
    let (ada, bob) = (numbers(&loopback, settings), numbers(&loopback, settings));
    let results: DistributedMap<u8, u8> =
        ready(DistributedMap::open(&loopback.session(), "/results")).unwrap();
    ready(ada.submit_all([1, 2])).unwrap();
    let (first, second) = (take(&ada).unwrap(), take(&ada).unwrap());
    loopback.advance(SECOND);
    loopback.advance(SECOND);
    loopback.snapshot_and_restore(register(Registry::new()));
    ready(results.fenced(&first).put(&1, &1)).unwrap();
    let successor = take(&bob).unwrap();
    let (lost, kept) = if *successor == 1 { (first, second) } else { (second, first) };
    assert!(poll(&mut pin!(lost.lost())).is_ready() && poll(&mut pin!(kept.lost())).is_pending());
    let refused = ready(results.fenced(&lost).put(&1, &2)).unwrap_err();
    assert!(matches!(refused, MapError::Fenced(FenceRefusal::OutOfDate { .. })), "{refused:?}");
    ready(results.fenced(&successor).put(&1, &3)).unwrap();
    ready(results.fenced(&kept).put(&2, &3)).unwrap();
    assert_eq!(
        (ready(lost.done()), ready(kept.done()), ready(successor.done())),
        (Ok(false), Ok(true), Ok(true))
    );
    assert_eq!(ready(ada.counts()), Ok(TaskCounts::default()));
}

#[test]
fn a_handler_extends_its_time_up_to_the_limit_and_is_then_cancelled() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().patience(SECOND).time_limit(5 * SECOND).attempts(2));
    ready(tasks.submit(&1)).unwrap();
    let attempts = RefCell::new(Vec::new());
    let alive = std::rc::Rc::new(());
    let mut worker = pin!(tasks.worker().run(async |_, attempt| {
        let _alive = alive.clone();
        attempts.borrow_mut().push(attempt);
        pending().await
    }));
    for _ in 0..5 {
        assert!(poll(&mut worker).is_pending() && std::rc::Rc::strong_count(&alive) == 2);
        assert_eq!(ready(attempts.borrow()[0].extend(2 * SECOND)), Ok(true));
        assert!(only(&tasks, TaskState::InHand).errors.is_empty());
        loopback.advance(SECOND);
    }
    assert!(poll(&mut worker).is_pending() && std::rc::Rc::strong_count(&alive) == 1);
    assert_eq!(ready(attempts.borrow()[0].extend(SECOND)), Ok(false));
    assert_eq!(only(&tasks, TaskState::Waiting).errors[0].reason, Returned::TooSlow);
    // The last attempt is dead when its patience ends.
    loopback.advance(SECOND);
    assert!(poll(&mut worker).is_pending() && attempts.borrow()[1].is_last());
    loopback.advance(SECOND);
    assert!(poll(&mut worker).is_pending() && std::rc::Rc::strong_count(&alive) == 1);
    assert_eq!(only(&tasks, TaskState::Dead).attempts, 2);
}

#[test]
fn a_worker_keeps_its_limit_and_stops_gracefully() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(2));
    ready(tasks.submit_all(0..10)).unwrap();
    let (begun, finish, (stop, stopped)) = (Cell::new(0), Notify::new(), oneshot::channel::<()>());
    let handler = async |task: u8, attempt: Attempt| {
        begun.set(begun.get() + 1);
        match task {
            0 => pending().await,
            1 => attempt.stopping().await,
            _ => finish.notified().await,
        }
        Ok(())
    };
    let mut worker = pin!(tasks.worker().concurrency(3).grace(SECOND).run_until(stopped, handler));
    (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
    assert_eq!(begun.get(), 3);
    drop(stop);
    finish.notify_one();
    (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
    assert_eq!(only(&tasks, TaskState::InHand).task, Ok(0));
    loopback.advance(SECOND);
    assert_eq!((poll(&mut worker), begun.get()), (Poll::Ready(Ok(())), 3));
    let waiting = ready(tasks.list(TaskState::Waiting, None)).unwrap();
    assert!(waiting.len() == 8 && waiting.iter().all(|task| task.attempts == 0), "{waiting:?}");
}

#[test]
fn only_the_expiry_of_a_workers_session_uses_up_an_attempt() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(2));
    ready(tasks.submit(&1)).unwrap();
    for end in [None, Some(Loopback::close as fn(&Loopback, _)), Some(Loopback::expire)] {
        assert_eq!(only(&tasks, TaskState::Waiting).attempts, 0);
        let session = loopback.session();
        let worker = ready(Numbers::open(&session, "/q", defaults().attempts(2))).unwrap();
        let mut work = pin!(worker.work(async |_| pending::<Result<(), ()>>().await));
        assert!(poll(&mut work).is_pending());
        assert_eq!(only(&tasks, TaskState::InHand).attempts, 1);
        end.inspect(|end| end(&loopback, session.id()));
    }
    let task = only(&tasks, TaskState::Waiting);
    assert_eq!((task.attempts, &task.errors[0].text[..]), (1, "the worker's session ended"));
}

#[test]
fn a_single_attempt_is_not_repeated_after_an_interruption() {
    for (loopback, dead) in [(loopback(), 2), (Loopback::new(without_evidence()), 1)] {
        let tasks = numbers(&loopback, defaults().attempts(1));
        ready(tasks.submit_all([1, 2])).unwrap();
        assert!(poll(&mut pin!(tasks.work(async |_| pending::<Result<(), ()>>().await))).is_pending());
        let (stop, stopped) = oneshot::channel::<()>();
        let mut worker = pin!(tasks.worker().grace(SECOND).run_until(stopped, async |_, _| pending().await));
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        drop(stop);
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        loopback.advance(SECOND);
        assert_eq!(poll(&mut worker), Poll::Ready(Ok(())));
        assert_eq!(ready(tasks.counts()).unwrap().dead, dead);
    }
}

#[test]
fn a_task_that_does_not_decode_waits_for_a_worker_that_can() {
    #[derive(Serialize, Deserialize)]
    enum Old {
        Mail,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum New {
        Mail,
        Text,
    }
    let loopback = loopback();
    let settings = defaults().attempts(1);
    let new: DistributedTaskQueue<New> =
        ready(DistributedTaskQueue::open(&loopback.session(), "/q", settings)).unwrap();
    let old = [(); 6]
        .map(|()| ready(DistributedTaskQueue::<Old>::open(&loopback.session(), "/q", settings)).unwrap());
    let mails = Cell::new(0);
    let handler = async |Old::Mail| {
        mails.set(mails.get() + 1);
        Ok::<(), ()>(())
    };
    let mut workers = old.each_ref().map(|old| Box::pin(old.work(&handler)));
    let mut run = || {
        (0..9).for_each(|_| workers.iter_mut().for_each(|old| assert!(poll(&mut old.as_mut()).is_pending())))
    };
    // The new worker has met a task that no worker decodes.
    ready(numbers(&loopback, settings).submit(&7)).unwrap();
    assert!(ready(new.take_for(Duration::ZERO)).unwrap().is_none());
    run();
    ready(new.submit_all([New::Text, New::Text, New::Mail])).unwrap();
    run();
    let before = loopback.applied().0;
    run();
    assert_eq!((mails.get(), loopback.applied().0), (1, before), "the old workers are idle");
    assert_eq!(ready(new.counts()).unwrap().unreadable, 3);
    let waiting = ready(new.list(TaskState::Waiting, None)).unwrap().remove(1);
    assert!(waiting.is_unreadable && waiting.errors[0].text.contains("Old"), "{waiting:?}");
    for _ in 0..2 {
        let taken = ready(new.take_for(Duration::ZERO)).unwrap().unwrap();
        assert_eq!((&*taken, taken.attempt().number()), (&New::Text, 1));
    }
}

#[test]
fn settings_outlast_an_empty_queue_until_an_opening_or_a_call_replaces_them() {
    let loopback = loopback();
    let session = loopback.session();
    let three = defaults().attempts(3).time_limit(SECOND);
    let found =
        || ready(ready(DistributedQueue::<u8>::open(&session, "/q")).unwrap().inspect()).unwrap().settings;
    drop(numbers(&loopback, three));
    loopback.snapshot_and_restore(register(Registry::new()));
    assert_eq!(found(), three);
    let five = defaults().attempts(5).backoff(SECOND, SECOND);
    let tasks = numbers(&loopback, five);
    for other in [three, defaults().attempts(5)] {
        let error = ready(Numbers::open(&session, "/q", other)).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("5 attempts, any time for each, any number of items, a backoff from 1s to 1s"),
            "{error}"
        );
    }
    ready(tasks.submit(&1)).unwrap();
    drop(tasks);
    ready(Numbers::open(&session, "/q", three)).expect_err("the queue has a task");
    ready(ready(open::<Numbers>(&session, "/q", &None, Sharing::Shared)).unwrap().configure(three)).unwrap();
    assert_eq!(found(), three);
    assert!(ready(take(&numbers(&loopback, three)).unwrap().done()).unwrap());
    // A client of an earlier version only opens the queue.
    drop(ready(Handle::<Queue>::open(&session, "/q", &Some(defaults().attempts(9)), Sharing::Shared)));
    assert_eq!(found(), three, "no opening replaces what a call has set");
}

#[test]
fn without_the_feature_an_opening_replaces_configured_settings_as_released() {
    let loopback = Loopback::new(register(Registry::new()).as_of("(0.1.3 task queues)", 0));
    let session = loopback.session();
    ready(numbers(&loopback, defaults()).configure(defaults().attempts(3))).unwrap();
    drop(ready(Handle::<Queue>::open(&session, "/q", &Some(defaults()), Sharing::Shared)));
    assert_eq!(ready(exists(&session, "/q")), Ok(None));
}

#[test]
fn a_producer_with_the_default_settings_erases_none() {
    let loopback = loopback();
    let of_workers = defaults().attempts(3).rate_limit(5, SECOND);
    // The producer comes first, and then while the queue is empty and unused.
    ready(numbers(&loopback, defaults()).submit(&1)).unwrap();
    let worker = numbers(&loopback, of_workers);
    assert_eq!(ready(numbers(&loopback, defaults()).inspect()).unwrap().settings, of_workers);
    let bounded = |settings| ready(Numbers::open(&loopback.session(), "/bounded", settings));
    let _bounded = bounded(defaults().capacity(3)).unwrap();
    assert!(bounded(defaults()).is_err(), "as in released versions");
    assert_eq!(ready(take(&worker).unwrap().done()), Ok(true));
    drop(worker);
    for task in 2..4 {
        ready(numbers(&loopback, defaults()).submit(&task)).unwrap();
    }
    assert_eq!(ready(numbers(&loopback, of_workers).inspect()).unwrap().settings, of_workers);
}

#[test]
fn a_recovery_does_not_undo_a_change_of_the_settings() {
    let loopback = loopback();
    let client = loopback.recovering();
    let tasks = ready(Numbers::open(&(client.clone() as _), "/q", defaults().attempts(3))).unwrap();
    for settings in [defaults().attempts(5).time_limit(SECOND), defaults()] {
        ready(tasks.configure(settings)).unwrap();
        loopback.expire(client.current().id());
        loopback.settle();
        loopback.recover(&client);
        assert_eq!(ready(tasks.inspect()).unwrap().settings, settings);
        // An instance of the former release restarts.
        assert_eq!(ready(numbers(&loopback, defaults().attempts(3)).inspect()).unwrap().settings, settings);
    }
}

#[test]
fn a_client_that_closes_gives_back_all_tasks_behind_any_number_of_resources() {
    let loopback = bulk_loopback();
    let session = loopback.session();
    let open = |number| ready(DistributedQueue::<u8>::open(&session, &format!("/other/{number}"))).unwrap();
    let _others: Vec<_> = (0..200).map(open).collect();
    let worker = ready(Numbers::open(&session, "/q", defaults().attempts(2))).unwrap();
    ready(worker.submit_all([7; 300])).unwrap();
    let _taken: Vec<_> = (0..300).map(|_| take(&worker)).collect();
    loopback.close(session.id());
    loopback.snapshot_and_restore(register(Registry::new()));
    loopback.settle();
    assert_eq!(ready(numbers(&loopback, defaults().attempts(2)).counts()).unwrap().due, 300);
}

#[test]
fn a_task_that_hangs_dies_in_a_program_that_keeps_dropping_its_worker() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(2).backoff(Duration::ZERO, Duration::ZERO));
    ready(tasks.submit_all([1, 2])).unwrap();
    let begun = RefCell::new(Vec::new());
    for _ in 0..6 {
        let handler = async |task| {
            begun.borrow_mut().push(task);
            pending::<Result<(), ()>>().await
        };
        assert!(poll(&mut pin!(tasks.work(handler))).is_pending());
    }
    assert_eq!(begun.take(), [1, 1, 1, 1, 1, 2]);
    assert!(only(&tasks, TaskState::Dead).errors[0].text.contains("dropped or closed"));
}

#[test]
fn a_task_that_ends_its_process_dies_alone() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(3).backoff(MS, MS));
    ready(tasks.submit_all(0..8)).unwrap();
    for _ in 0..3 {
        let session = loopback.session();
        let has_crashed = Cell::new(false);
        let finish = Notify::new();
        let restarted = ready(Numbers::open(&session, "/q", defaults().attempts(3).backoff(MS, MS))).unwrap();
        let mut worker = pin!(restarted.worker().concurrency(8).run(async |task, _| {
            has_crashed.set(has_crashed.get() || task == 3);
            finish.notified().await;
            Ok(())
        }));
        let mut rounds = 0..100;
        while (0..20).all(|_| poll(&mut worker).is_pending()) && !has_crashed.get() {
            assert!(rounds.next().is_some(), "the worker never gets the task that crashes");
            finish.notify_waiters();
        }
        loopback.expire(session.id());
        loopback.advance(SECOND);
    }
    assert_eq!(only(&tasks, TaskState::Dead).task, Ok(3));
}

#[test]
fn many_tasks_take_several_commands_and_tell_how_far_they_came() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().capacity(4_000));
    let ids = ready(tasks.submit_all(vec![7; 2_500])).unwrap();
    assert!(ids.len() == 2_500 && ids.is_sorted_by(|earlier, later| earlier.id < later.id));
    let error = ready(tasks.submit_all(vec![7; 2_000])).unwrap_err();
    assert_eq!(
        error.to_string(),
        "partly done: the first 1000 of 2000 tasks were submitted, and some of the others may also have been \
         submitted: not done: the queue is full"
    );
    assert_eq!(ready(tasks.submit_all(vec![7; 501])), Err(QueueError::Full));
    assert!(
        ready(tasks.submit_with(&7, TaskOptions::new().key("k".repeat(1_025)))).unwrap_err().is_not_done()
    );
    let mut listed = 0;
    let mut after = None;
    while let page @ [.., last] = &ready(tasks.list(TaskState::Waiting, after)).unwrap()[..] {
        (listed, after) = (listed + page.len(), Some(last.id));
    }
    assert_eq!(listed, 3_500);
}

#[test]
fn a_forced_deletion_cancels_the_handlers_and_ends_the_worker() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    ready(tasks.submit(&1)).unwrap();
    let mut worker = pin!(tasks.worker().run(async |_, _| pending().await));
    assert!(poll(&mut worker).is_pending());
    ready(delete(&loopback.session(), "/q", true)).unwrap();
    assert_eq!(poll(&mut worker), Poll::Ready(Err(ResourceError::Deleted.into())));
}

// Rule: L18
#[test]
fn a_tick_gets_one_task_in_whichever_order_clients_report_it() {
    let loopback = loopback();
    let queue = ready(Handle::<Queue>::open(&loopback.session(), "/q", &None, Sharing::Shared)).unwrap();
    let tick = |from, to| {
        let task = Some(NewTask { value: Bytes::new(), delay_ms: 0, priority: 0, key: None });
        let tick = Tick { name: "n".into(), text: "t".into(), span: Span { from, to }, task };
        ready(queue.command(&tick)).unwrap().1.unwrap().covered.len()
    };
    let spans = [(0, 10), (0, 10), (999, 1_000), (10, 20), (0, 10), (19, 20), (20, 1_000)]
        .map(|(from, to)| tick(from, to));
    assert_eq!(spans, [1, 1, 2, 2, 2, 2, 1]);
    assert_eq!((1..=20).map(|gap| tick(gap * 2_000 - 1, gap * 2_000)).max(), Some(8));
    let waiting = ready(
        queue
            .query(&List { state: TaskState::Waiting, after: Index::ZERO }, crate::Consistency::Linearizable),
    );
    let ticks = waiting.unwrap().1.into_iter().filter_map(|task| task.tick);
    assert!(ticks.eq([10, 1_000, 20].into_iter().chain((1..=20).map(|gap| gap * 2_000))));
}

#[test]
fn a_task_queue_is_not_done_until_the_upgrade_is_finished() {
    for level in [17, 31] {
        let loopback = Loopback::new(register(Registry::new()).as_of("std/queue", level));
        let error = ready(Numbers::open(&loopback.session(), "/q", defaults())).unwrap_err();
        assert!(matches!(error, ResourceError::NotUnderstood { .. }) && error.is_not_done(), "{error}");
    }
}

#[test]
fn workers_can_be_spawned_whatever_they_borrow() {
    fn spawn(_: impl Future + Send + 'static) {}
    let session = loopback().session();
    let tasks = ready(DistributedTaskQueue::<String>::open(&session, "/q", defaults())).unwrap();
    let sent: DistributedMap<String, bool> = ready(DistributedMap::open(&session, "/sent")).unwrap();
    spawn(async move {
        let host = String::from("localhost");
        let mut count = 0;
        let host = host.as_str();
        let _ = tasks
            .work(async |address: String| sent.put(&address, &true).await.map(|_| count += host.len()))
            .await;
        let _ = tasks.work(async |_| Err("a static message")).await;
        let _ = tasks.work(async |_| Err(host)).await;
        let _ = tasks.work(async |_| Err(Box::<dyn std::error::Error + Send + Sync>::from(host))).await;
        let _ = tasks
            .worker()
            .run(async |address, _| Ok(sent.put(&address, &host.is_empty()).await.map(drop)?))
            .await;
        let _ = tasks
            .worker()
            .run_until(pending::<()>(), async move |address, _| {
                Ok(sent.put(&address, &true).await.map(drop)?)
            })
            .await;
    });
}

#[test]
fn the_bytes_of_task_operations_never_change() {
    let request = Sequence(7);
    let key = Some(String::from("k"));
    let settings = defaults().attempts(3).backoff(MS, 2 * MS).time_limit(5 * MS);
    let task = NewTask { value: Bytes::from_static(b"v"), delay_ms: 4, priority: -1, key: key.clone() };
    let retries = [
        Retry::AfterBackoff,
        Retry::After(1),
        Retry::Never,
        Retry::Postponed(2),
        Retry::Unreadable(Reader(3)),
    ];
    let commands = (
        (Declare { settings: Some(settings.into()) }, Enqueue { tasks: vec![task.clone()] }),
        (Claim { wait: Wait::No, reader: Reader(9) }, Extend { request, by_ms: 8 }),
        (Fail { request, error: "e".into(), retry: Retry::Never }, retries),
        (Cancel { task: Selector::Id(Index(5)) }, Find { task: Selector::Key("k".into()) }),
        Tick { name: "n".into(), text: "t".into(), span: Span { from: 1, to: 2 }, task: None },
        List { state: TaskState::Dead, after: Index(5) },
    );
    let ticket = Ticket {
        id: Index(5),
        token: Index(6),
        is_last: true,
        has_more: false,
        is_suspect: true,
        key,
        tick: Some(2),
        value: task.value,
    };
    let rejections =
        [Rejected::Full, Rejected::TooManyTasks, Rejected::NameTooLong, Rejected::TooManySchedules];
    let bytes = postcard::to_allocvec(&(commands, ticket, rejections)).unwrap();
    assert_eq!(
        bytes.escape_ascii().to_string(),
        r"\x01\x01\x03\x00\x00\x01\x02\x01\x05\x01\x01v\x04\xff\x01\x01k\x00\t\x07\x08\x07\x01e\x02\x00\x01\x01\x02\x03\x02\x04\x03\x00\x05\x01\x01k\x01n\x01t\x01\x02\x00\x02\x05\x05\x06\x01\x00\x01\x01\x01k\x01\x02\x01v\x00\x01\x02\x03"
    );

    // Replies and the snapshot of a queue that has something of everything, as in version 0.1.2.
    let loopback = Loopback::new(without_evidence().as_of("(0.1.3 task queues)", 0));
    let tasks = numbers(&loopback, settings.patience(MS));
    let submitted =
        ready(tasks.submit_all_with((0..3).map(|n| (n, TaskOptions::new().key(n.to_string()))))).unwrap();
    ready(take(&tasks).unwrap().fail(Failure::permanent("e"))).unwrap();
    let _late = take(&tasks);
    loopback.advance(MS);
    let _in_hand = take(&tasks);
    let queue = tasks.handle();
    let linearizable = crate::Consistency::Linearizable;
    let tick = Tick { name: "n".into(), text: "t".into(), span: Span { from: 1, to: 2 }, task: None };
    let replies = (
        submitted,
        ready(queue.command(&tick)).unwrap().1,
        ready(queue.query(&Survey {}, linearizable)).unwrap().1,
        ready(queue.query(&Count {}, linearizable)).unwrap().1,
        ready(queue.query(&List { state: TaskState::Waiting, after: Index::ZERO }, linearizable)).unwrap().1,
    );
    assert_eq!(
        postcard::to_allocvec(&replies).unwrap().escape_ascii().to_string(),
        r"\x03\xa0\x1f\x01\xa1\x1f\x01\xa2\x1f\x01\x00\x01t\x01\x01\x02\x00\x01\x03\x01\x01\x00\x01\x02\x01\x05\x01\x01\x00\x01\x01\x01\x00\x01\x00\x01\x01\x01\xa1\x1f\x00\x01\x01\x01\x01\x04\x01\x01\x01\x01\x01\x00\x01\x011\x00\x00\x01\x00\x01\x04\x00"
    );
    let snapshot = loopback.snapshot();
    let state = snapshot.windows(9).rposition(|kind| kind == b"std/queue").unwrap() + 9;
    assert_eq!(
        snapshot[state..].escape_ascii().to_string(),
        r"\x01\x03\x01\x01\x00\x01\xa1\x1f\x01\x01\x01\x01\x04\x01\x01\x02\x07\xa2\x1f\x01\x02\x01\x00\x01\xa0\x1f\x01\x00\x01\x01\x01\x00\x00\x00\x00\x02\x01\x02\x06\x05\x01\x02\x07\x02\x01\x03\x02\x00\x00\x00\x00\x01\x01\x02\x01\x05\x01\xa8F\x01\x00\x00\x00\x00\x00\x00\x01\x01n\x01t\x01\x01\x02\x00\x02\x01\x02\x06\xa1\x1f\x01\xd86\x00\x01\x05\x01\x02\x07\xa2\x1f\x01\xa8F\x01\x01\x06\x01\x01\x00\x02\x00\x01\x01\x011\x00\x01\x01\x01\x04\x00\x00\x00\x00\x00\x00\x01\x01\x00\x00\x00\x01\x01\x012\x00\x00\x00\x00\x00\x00\x00\x01\x01\x00\x00\x00\x01\x01\x010\x00\x01\x00\x01\x01\x01e\x00\x00\x00\x00\x00\x0b\x01\x00\x00\x00\x00\x00\x00"
    );
}
