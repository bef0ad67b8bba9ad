//! Tests the counts and waiting times that a queue provides for metrics.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Bytes, Caller, Registry, Resource, Sequence};
use atomix_testkit::loopback::{Loopback, ready};
use test_histories::Server;

use super::loopback;
use super::tasks::{SECOND, defaults, numbers, rules_of_0_1_6, take};
use crate::queue::op::*;
use crate::queue::{Queue, TaskOptions};
use crate::register;

/// Gives a worker the only task of a queue, lets `end` act for the worker, and returns the numbers of completed
/// tasks, failed attempts and dead tasks.
fn counts(attempts: u32, end: impl FnOnce(&mut Server, &mut Caller, Sequence)) -> [u64; 3] {
    let [completed, failed, dead, canceled] = all_counts(attempts, end);
    assert_eq!(canceled, 0);
    [completed, failed, dead]
}

/// Like `counts`, but also returns the number of canceled tasks.
fn all_counts(attempts: u32, end: impl FnOnce(&mut Server, &mut Caller, Sequence)) -> [u64; 4] {
    let settings = defaults().attempts(attempts).patience(SECOND);
    let mut server = Server::new(register(Registry::new()));
    let mut worker = server.connect::<Queue>(&Some(settings), 10 * SECOND);
    server.command(&mut worker, &Reconfigure { settings: settings.into() });
    server.command(&mut worker, &Push { value: Bytes::new() });
    server.command(&mut worker, &Claim { wait: Wait::No, reader: Reader::ANY });
    let request = worker.sequence;
    end(&mut server, &mut worker, request);
    (Queue::HOOKS.queue_gauges)(server.state(), server.now).unwrap().counts
}

fn time_out(server: &mut Server) {
    server.now = server.now.plus(2 * SECOND);
    server.fire_timers();
}

fn fail(request: Sequence, retry: Retry) -> Fail {
    Fail { request, error: String::new(), retry }
}

#[test]
fn a_queue_counts_the_results_that_workers_report() {
    assert_eq!(counts(2, |server, worker, request| server.command(worker, &Done { request })), [1, 0, 0]);
    for (attempts, retry, expected) in [
        (2, Retry::AfterBackoff, [0, 1, 0]),
        (2, Retry::After(5), [0, 1, 0]),
        (2, Retry::Never, [0, 1, 1]),
        (1, Retry::AfterBackoff, [0, 1, 1]),
        (1, Retry::Postponed(5), [0, 0, 0]),
        (1, Retry::Unreadable(Reader(1)), [0, 0, 0]),
    ] {
        let found = counts(attempts, |server, worker, request| server.command(worker, &fail(request, retry)));
        assert_eq!(found, expected, "{retry:?} with {attempts} attempts");
    }
    for because in [Returned::Cancelled, Returned::GivenBack] {
        let found = counts(2, |server, worker, request| server.command(worker, &Leave { request, because }));
        assert_eq!(found, [0, 0, 0], "{because:?} uses no attempt");
    }
}

#[test]
fn a_queue_counts_canceled_tasks_but_not_popped_ones() {
    let found = all_counts(2, |server, worker, request| {
        let task = NewTask { value: Bytes::new(), delay_ms: 0, priority: 0, key: None };
        let keyed = NewTask { key: Some("k".into()), ..task.clone() };
        server.command(worker, &Done { request });
        server.command(worker, &Enqueue { tasks: vec![task.clone(), keyed, task.clone(), task] });
        server.command(worker, &Pop {});
        server.command(worker, &Cancel { task: Selector::Key("k".into()) });
        server.command(worker, &Clear {});
    });
    assert_eq!(found, [1, 0, 0, 3]);
}

#[test]
fn a_queue_counts_a_crash_or_a_timeout_once() {
    assert_eq!(counts(2, |server, worker, _| server.end_session(worker.session)), [0, 1, 0]);
    assert_eq!(counts(1, |server, worker, _| server.end_session(worker.session)), [0, 1, 1]);
    assert_eq!(counts(2, |server, _, _| time_out(server)), [0, 1, 0]);
    assert_eq!(counts(1, |server, _, _| time_out(server)), [0, 1, 1]);
    let late = |end: fn(&mut Server, &mut Caller, Sequence)| {
        counts(2, |server, worker, request| {
            time_out(server);
            end(server, worker, request);
        })
    };
    assert_eq!(late(|server, worker, _| server.end_session(worker.session)), [0, 1, 0]);
    assert_eq!(
        late(|server, worker, request| server.command(worker, &fail(request, Retry::Never))),
        [0, 1, 1]
    );
    assert_eq!(late(|server, worker, request| server.command(worker, &Done { request })), [1, 1, 0]);
}

#[test]
fn a_wait_starts_when_the_task_is_due() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    ready(tasks.submit_with(&1, TaskOptions::new().delay(SECOND).header("a", "b"))).unwrap();
    loopback.advance(3 * SECOND);
    let task = take(&tasks).unwrap();
    assert_eq!((task.attempt().waited(), task.attempt().header("a")), (Some(2 * SECOND), Some("b")));
}

#[test]
fn a_ticket_has_its_released_bytes_until_the_upgrade_is_finished() {
    let tail = |loopback: Loopback| {
        let tasks = numbers(&loopback, defaults());
        ready(tasks.submit_with(&1, TaskOptions::new())).unwrap();
        let verdict =
            ready(tasks.handle().command(&Claim { wait: Wait::No, reader: Reader::ANY })).unwrap().1;
        let Verdict::Granted(Given::Item(item)) = verdict else { panic!("{verdict:?}") };
        postcard::take_from_bytes::<Ticket>(&item.value).unwrap().1.to_vec()
    };
    assert_eq!(tail(Loopback::new(rules_of_0_1_6())), []);
    let newer = tail(loopback());
    assert_eq!(newer, [0, 0, 0, 0]);
    // This is how a worker of 0.1.6 reads the bytes.
    assert_eq!(postcard::from_bytes(&newer), Ok(Extras::default()));
}
