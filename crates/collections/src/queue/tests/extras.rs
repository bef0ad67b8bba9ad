//! Tests task groups, reruns, headers, bulk operations and schedules in local time, and the encoding of their
//! operations.

use std::pin::pin;

use atomix_resource::grant::Wait;
use atomix_resource::{Consistency, Index, Registry, Transaction};
use atomix_testkit::loopback::{Loopback, ready};
use bytes::Bytes;

use super::tasks::{MS, defaults, numbers, only, take, without_evidence};
use super::{Numbers, loopback, poll};
use crate::queue::op::*;
use crate::queue::*;
use crate::register;
use crate::register::bulk_loopback;

fn in_group(name: &str) -> TaskOptions {
    TaskOptions::new().group(name)
}

/// Does all tasks that are due, and returns them in their order.
fn drain(tasks: &Numbers) -> Vec<u8> {
    let done = |task: TakenTask<u8>| (*task, ready(task.done())).0;
    std::iter::from_fn(|| take(tasks)).map(done).collect()
}

#[test]
fn l26_groups_take_turns_and_each_keeps_its_order() {
    let tasks = numbers(&loopback(), defaults());
    let batch = [(1, "a"), (2, "a"), (3, "a"), (4, "a"), (11, "b"), (12, "b"), (21, "c")];
    ready(tasks.submit_all_with(batch.map(|(task, group)| (task, in_group(group))))).unwrap();
    assert_eq!(drain(&tasks), [1, 11, 21, 2, 12, 3, 4]);
}

#[test]
fn revived_tasks_run_before_later_ones_of_their_group_that_have_not_begun() {
    let tasks = numbers(&loopback(), defaults());
    ready(tasks.submit_all_with((1..=4).map(|task| (task, in_group("a"))))).unwrap();
    for _ in 0..2 {
        ready(take(&tasks).unwrap().fail(Failure::permanent("no"))).unwrap();
    }
    assert_eq!(ready(tasks.revive_all()), Ok(2));
    assert_eq!(drain(&tasks), [1, 2, 3, 4]);
}

#[test]
fn the_end_of_a_task_wakes_a_worker_for_the_next_one_of_its_group() {
    let tasks = numbers(&loopback(), defaults());
    ready(tasks.submit_all_with([1, 2].map(|task| (task, in_group("a"))))).unwrap();
    let first = take(&tasks).unwrap();
    let mut second = pin!(tasks.take());
    assert!(poll(&mut second).is_pending());
    ready(first.done()).unwrap();
    assert_eq!(*ready(second).unwrap(), 2);
}

#[test]
fn a_worker_that_waits_leaves_nothing_when_its_session_expires() {
    let bytes_after = |wait| {
        let loopback = loopback();
        let _keeps_the_queue = numbers(&loopback, defaults());
        let worker = numbers(&loopback, defaults());
        ready(worker.handle().command(&Claim { wait, reader: Reader::ANY })).unwrap();
        loopback.expire(worker.handle().session().id());
        loopback.settle();
        loopback.snapshot().len()
    };
    assert_eq!(bytes_after(Wait::Forever), bytes_after(Wait::No));
}

#[test]
fn a_rerun_has_the_last_value() {
    for (loopback, last) in [(loopback(), 3), (Loopback::new(without_evidence()), 2)] {
        let tasks = numbers(&loopback, defaults());
        let is_added =
            |task: u8| ready(tasks.submit_with(&task, TaskOptions::new().key("k").rerun())).unwrap().is_new;
        assert!(is_added(1));
        let first = take(&tasks).unwrap();
        assert!(is_added(2) && !is_added(3));
        ready(first.done()).unwrap();
        assert_eq!(drain(&tasks), [last]);
    }
}

#[test]
fn clearing_a_queue_leaves_only_the_groups_and_keys_of_tasks_in_hand() {
    for is_watched in [false, true] {
        let loopback = loopback();
        let tasks = numbers(&loopback, defaults());
        let queue: DistributedQueue<u8> = ready(DistributedQueue::open(&loopback.session(), "/q")).unwrap();
        let _watch = is_watched.then(|| ready(queue.watch()).unwrap());
        ready(tasks.submit_with(&1, in_group("a").key("k"))).unwrap();
        let in_hand = take(&tasks).unwrap();
        let later = || {
            [
                (2, in_group("a")),
                (3, in_group("b")),
                (4, in_group("b")),
                (5, TaskOptions::new().key("k").rerun()),
            ]
        };
        ready(tasks.submit_all_with(later())).unwrap();
        ready(queue.clear()).unwrap();
        ready(tasks.submit_all_with(later())).unwrap();
        assert_eq!(drain(&tasks), [3, 4]);
        ready(in_hand.done()).unwrap();
        assert_eq!(drain(&tasks), [5, 2]);
    }
}

#[test]
fn a_transaction_uses_the_key_and_the_place_of_the_task_that_it_completes() {
    for (level, next) in [(1, vec![2]), (0, vec![])] {
        let loopback = Loopback::new(register(Registry::new()).as_of("(0.1.3 task queues)", level));
        let tasks = numbers(&loopback, defaults().capacity(1));
        ready(tasks.submit_with(&1, TaskOptions::new().key("feed"))).unwrap();
        let task = take(&tasks).unwrap();
        let txn = Transaction::new();
        tasks.within(&txn).submit_with(&2, TaskOptions::new().key("feed"));
        task.within(&txn).done();
        ready(txn.commit()).unwrap();
        assert_eq!(drain(&tasks), next, "a log without the feature replays as released");
    }

    let tasks = numbers(&loopback(), defaults().capacity(2));
    ready(tasks.submit_all([0, 1])).unwrap();
    let (task, txn) = (take(&tasks).unwrap(), Transaction::new());
    (2..4).for_each(|successor| _ = tasks.within(&txn).submit(&successor));
    task.within(&txn).done();
    let error = ready(txn.commit()).unwrap_err();
    assert!(atomix_resource::is_shortage(&error), "it frees one place");
    assert_eq!(error.reason().unwrap().downcast_ref(), Some(&QueueError::Full));
}

#[test]
fn a_worker_gets_the_headers_and_the_group_and_an_earlier_one_ignores_them() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    ready(tasks.submit_with(&1, in_group("a").header("trace", "old").header("trace", "7"))).unwrap();
    loopback.snapshot_and_restore(register(Registry::new()));
    let info = only(&tasks, TaskState::Waiting);
    assert_eq!((info.group.as_deref(), &info.headers["trace"][..]), (Some("a"), "7"));
    let task = take(&tasks).unwrap();
    assert_eq!((task.attempt().group(), task.attempt().header("trace")), (Some("a"), Some("7")));
    ready(task.give_back()).unwrap();
    let claim = Claim { wait: Wait::No, reader: Reader::ANY };
    let verdict = ready(tasks.handle().command(&claim)).unwrap().1;
    let atomix_resource::grant::Verdict::Granted(Given::Item(item)) = verdict else { panic!("{verdict:?}") };
    assert_eq!(postcard::from_bytes::<Ticket>(&item.value).unwrap().id, info.id);

    let error =
        ready(tasks.submit_with(&1, TaskOptions::new().header("h", "x".repeat(HEADER_BYTES)))).unwrap_err();
    assert!(
        error.is_not_done() && error.to_string().contains("put large data in the task itself"),
        "{error}"
    );
}

#[test]
fn dead_tasks_are_revived_and_discarded_in_bulk() {
    let tasks = numbers(&bulk_loopback(), defaults());
    let bury_all = || {
        std::iter::from_fn(|| take(&tasks))
            .filter_map(|task| ready(task.fail(Failure::permanent("no"))).ok())
            .count()
    };
    ready(tasks.submit_with(&0, TaskOptions::new().key("k"))).unwrap();
    ready(tasks.submit_all(vec![7; BATCH_TASKS + 5])).unwrap();
    bury_all();
    ready(tasks.submit_with(&1, TaskOptions::new().key("k"))).unwrap();
    assert_eq!(ready(tasks.revive_all()), Ok(BATCH_TASKS as u64 + 5));
    assert_eq!(only(&tasks, TaskState::Dead).task, Ok(0), "its key is taken");
    assert_eq!(ready(tasks.discard_all()), Ok(1));
    assert_eq!(bury_all(), BATCH_TASKS + 6);
    assert_eq!((ready(tasks.discard_all()), ready(tasks.discard_all())), (Ok(BATCH_TASKS as u64 + 6), Ok(0)));
}

#[test]
fn l18_hosts_that_disagree_about_a_zone_add_one_task_for_each_local_time() {
    let tasks = numbers(&loopback(), defaults());
    // The schedule ticks at the multiples of 100 in local time.
    let tick = |text: &str, offset: u64, local: u64| {
        let task = NewTask { value: Bytes::new(), delay_ms: 0, priority: 0, key: None };
        let span = Span { from: local - 100 - offset, to: local - offset };
        let local = Some(Span { from: local - 100, to: local });
        let tick = LocalTick {
            name: "n".into(),
            text: text.into(),
            span,
            local,
            task: Some((task, Extras::default())),
        };
        ready(tasks.handle().command(&tick)).unwrap().1.unwrap();
        ready(tasks.inspect()).unwrap().ready
    };
    let added = [(30, 200), (20, 200), (30, 300), (20, 300), (20, 400), (30, 400)]
        .map(|(offset, local)| tick("t", offset, local));
    assert_eq!(added, [1, 1, 2, 2, 3, 3]);
    assert_eq!(tick("another zone", 0, 400), 4);
}

#[test]
fn the_bytes_of_later_operations_never_change() {
    let settings = defaults().attempts(3).backoff(MS, 2 * MS).rate_limit(7, 9 * MS);
    let task = NewTask { value: Bytes::from_static(b"v"), delay_ms: 0, priority: 0, key: None };
    let extras = Extras {
        group: Some("g".into()),
        headers: vec![("h".into(), "w".into())],
        is_rerun: true,
        keep_ms: 0,
    };
    let span = Span { from: 1, to: 2 };
    let tick = LocalTick {
        name: "n".into(),
        text: "t".into(),
        span,
        local: Some(span),
        task: Some((task.clone(), Extras::default())),
    };
    let cursor = Some(Cursor { after: Index(5), through: Index(6) });
    let commands = (
        (
            Agree { settings: settings.into() },
            Add { tasks: vec![(task, extras)] },
            &tick,
            Pause { is_paused: true },
        ),
        (
            ReviveAll { from: cursor },
            BulkProgress { tasks: 8, next: None },
            Acquit { attempts: vec![(Index(5), 2)] },
        ),
        Rejected::HeadersTooLarge,
    );
    assert_eq!(
        postcard::to_allocvec(&commands).unwrap().escape_ascii().to_string(),
        r"\x01\x03\x00\x00\x01\x02\x00\x01\x07\t\x01\x01v\x00\x00\x00\x01\x01g\x01\x01h\x01w\x01\x01n\x01t\x01\x02\x01\x01\x02\x01\x01v\x00\x00\x00\x00\x00\x00\x01\x01\x05\x06\x08\x00\x01\x05\x02\x04"
    );

    let loopback = Loopback::new(without_evidence());
    let tasks = numbers(&loopback, settings);
    ready(tasks.submit_all_with([(1, in_group("g").key("k")), (2, in_group("g").header("h", "w"))])).unwrap();
    let first = take(&tasks).unwrap();
    ready(tasks.submit_with(&3, TaskOptions::new().key("k").rerun())).unwrap();
    ready(first.fail("e")).unwrap();
    ready(tasks.handle().command(&tick)).unwrap().1.unwrap();
    ready(tasks.pause()).unwrap();
    let status = ready(tasks.handle().query(&Status {}, Consistency::Linearizable)).unwrap().1;
    let snapshot = loopback.snapshot();
    let state = snapshot.windows(9).rposition(|kind| kind == b"std/queue").unwrap() + 9;
    let found = [&postcard::to_allocvec(&status).unwrap(), &snapshot[state..]];
    assert_eq!(
        found.map(|bytes| bytes.escape_ascii().to_string()),
        [
            concat!(
                r"\x01\x03\x00\x00\x01\x02\x00\x01\x01\x00\x04\x00\x00\x01\x03\x00\x00\x01\x02\x00\x01\x07",
                r"\t\x01\x00",
            ),
            concat!(
                r"\x01\x03\x00\x00\x04\xa0\x1f\x01\x01\x01\x01\x01\xa1\x1f\x01\x02\x00\x00\xf0.\x01\x03",
                r"\x00\x00\xc0>\x01v\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x01\x02",
                r"\x00\x01\xc0>\x01\x00\x00\x00\x00\x00\x00\x01\x01n\x01t\x01\x01\x02\x01\x02\x00\x04\x01",
                r"\x00\x01\x00\x01\x01\x01k\x00\x01\x00\x01\x01\x01e\x00\x00\x00\x00\x00\x01\x00\x00\x00",
                r"\x01\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x01\x01\x01k\x00\x00\x00\x00\x00",
                r"\x00\x00\x01\x00\x00\x00\x01\x00\x01\x02\x00\x00\x00\x00\x00\x00\x00\x00\x01\x01\x07\t",
                r"\x01\x01\x00\x01\x01\x01\x00\x00\x01\x00\x00\x01\x01n\x01\x01\x02\x03\xa0\x1f\x01\x01",
                r"g\x00\x00\x00\x00\x00\x00\x00\xa1\x1f\x01\x01g\x01\x01h\x01w\x00\x01\x00\x00\x00\x00\xf0",
                r".\x00\x00\x00\x00\x00\x00\x01\xa0\x1f\x00\x00\x002\x01\x00\x00\x00\x00\x00\x00",
            )
        ]
    );
}
