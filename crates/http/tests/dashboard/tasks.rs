//! Tests the dashboard's pages for task queues.

use std::time::Duration;

use atomix::DistributedTaskQueue;
use atomix::queue::{Failure, Schedule, TaskOptions};
use serde_json::json;

use super::browser::Browser;
use crate::operators::add_rules;
use crate::support::World;

/// Returns an expression for the badges next to a queue in the list.
fn badges(path: &str) -> String {
    format!(r#"all(".queues [href$='={path}'] .badge").map((badge) => badge.textContent).join()"#)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_queue_is_paused_and_its_dead_tasks_are_discarded() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u8> = atomix.get("/mail").await.unwrap();
    for task in 0..3 {
        tasks.submit(&task).await.unwrap();
        tasks.take().await.unwrap().fail(Failure::permanent(Failure::new("no address"))).await.unwrap();
    }
    let browser = Browser::open(&http, "/").await;
    browser.until("shows('In-memory') && shows('3 dead tasks') && !shows('Sign in')").await;
    browser.click(".findings a[href='#/tasks?path=/mail']").await;
    browser.shows("In progress").await;
    let act = async |label: &str, report: &str| {
        browser.choose(label).await;
        browser.confirm(report).await;
    };
    act("Pause", "workers aren't receiving").await;
    assert!(tasks.is_paused().await.unwrap());
    act("Discard", " discarded.").await;
    assert_eq!(tasks.counts().await.unwrap().dead, 2);
    act("Discard all", "Discarded 2 tasks.").await;
    act("Resume", "Queue resumed.").await;
    assert_eq!((tasks.counts().await.unwrap().dead, tasks.is_paused().await.unwrap()), (0, false));
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn the_list_shows_which_queues_have_dead_tasks_or_no_workers() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let open = async |path: &str| atomix.get::<DistributedTaskQueue<u8>>(path).await.unwrap();
    let (served, dead, awaited) =
        (open("/shop/a").await, open("/shop/dead").await, open("/shop/awaited").await);
    dead.submit(&1).await.unwrap();
    dead.take().await.unwrap().fail(Failure::permanent(Failure::new("no address"))).await.unwrap();
    tokio::spawn(async move { served.work(async |_: u8| Ok::<(), std::io::Error>(())).await });
    // A producer that waits for its task isn't a worker.
    tokio::spawn(async move { awaited.submit_and_wait(&1).await });
    let browser = Browser::open(&http, "/#/tasks").await;
    let has_dead = format!("{} === 'no workers,1 dead'", badges("/shop/dead"));
    let others = format!("{} === 'no workers' && {} === ''", badges("/shop/awaited"), badges("/shop/a"));
    browser.until(&format!("{has_dead} && {others} && shows('1 worker')")).await;

    // A user who may only read one folder sees the dead tasks too.
    let [_, reader] = add_rules(&atomix).await;
    let sign_in = format!("sessionStorage['atomix token /v1/'] = {}", json!(reader.expose()));
    browser.run(&format!("{sign_in}; location.hash = '#/tasks?folder=/shop'")).await;
    browser.reload().await;
    browser.until(&format!("shows('Limited permissions') && {has_dead}")).await;
    browser.quit().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_task_shows_its_details_and_can_be_canceled_while_it_waits() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u8> = atomix.get("/mail").await.unwrap();
    // This is how `atomix tasks work --keep-stderr` reports a Python script that failed.
    let trace = "exit code 1: Traceback (most recent call last):\r\n  File \"mail.py\", line 7\r\n  \tsend()\r\n\u{1b}[31mKeyError: 'to'\u{1b}[0m";
    tasks.submit(&1).await.unwrap();
    tasks.take().await.unwrap().fail(Failure::permanent(Failure::new(trace))).await.unwrap();
    let options = TaskOptions::new().group("customer-7").priority(-5).header("traceparent", "00-4bf9");
    // A header can have the same name as one of the task's own fields.
    tasks.submit_with(&2, options.header("id", "42").delay(Duration::from_hours(2))).await.unwrap();
    tokio::spawn(tasks.schedule("digest", Schedule::every(Duration::from_hours(24_000)), &3));

    let browser = Browser::open(&http, "/#/tasks?path=/mail").await;
    browser.until(r#"$('.error > bdi')?.textContent === "KeyError: 'to'""#).await;
    browser.click(".error summary").await;
    let shown = browser.run("return $('.trace').innerText").await;
    assert_eq!(
        shown,
        "exit code 1: Traceback (most recent call last):\n  File \"mail.py\", line 7\n  \tsend()\nKeyError: 'to'"
    );
    browser.until(r#"Date.parse($("[data-label='Next run'] time")?.dateTime) % 86_400_000_000 === 0"#).await;

    browser.go("#/tasks?path=/mail&state=waiting").await;
    browser.until("shows('customer-7') && shows('Priority-5') && shows('traceparent: 00-4bf9')").await;
    browser.shows("id: 42").await;
    let hours = "return all('.tasks time').map((time) => Math.abs(Math.round((Date.parse(time.dateTime) - Date.now()) / 3.6e6)))";
    assert_eq!(browser.run(hours).await, json!([0, 2]));
    browser.choose("Cancel").await;
    browser.confirm("canceled.").await;
    assert_eq!(tasks.counts().await.unwrap().delayed, 0);
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn each_action_reports_what_it_really_did() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u8> = atomix.get("/mail").await.unwrap();
    for key in ["a", "b"] {
        tasks.submit_with(&1, TaskOptions::new().key(key)).await.unwrap();
        tasks.take().await.unwrap().fail(Failure::permanent("no address")).await.unwrap();
        tasks.submit_with(&2, TaskOptions::new().key(key).delay(Duration::from_hours(1))).await.unwrap();
    }
    let browser = Browser::open(&http, "/#/tasks?path=/typo").await;
    browser.until("shows('No such queue') && !shows('Pause')").await;

    browser.go("#/tasks?path=/mail").await;
    browser.choose("Revive all").await;
    browser.confirm("Revived 0 tasks. 2 tasks are still dead, because a waiting or running task").await;
    tasks.cancel_by_key("a").await.unwrap();
    browser.confirm("Revived 1 task. 1 task is still dead").await;

    tasks.take().await.unwrap().done().await.unwrap();
    browser.go("#/tasks?path=/mail&state=waiting").await;
    browser.choose("Run now").await;
    browser.confirm("is due now.").await;
    let running = tasks.take().await.unwrap();
    browser.go("#/tasks?path=/mail&state=in-hand").await;
    browser.choose("Cancel").await;
    browser.confirm("canceled.").await;
    assert_ne!(running.done().await.ok(), Some(true));

    browser.choose("Pause").await;
    browser.fill("Duration", "90").await;
    browser.confirm("Enter a duration with a unit").await;
    browser.fill("Duration", "1h 30 min").await;
    browser.confirm("It resumes on").await;
    assert!(tasks.resumes_in().await.unwrap().is_some_and(|left| (80..=90).contains(&(left.as_secs() / 60))));
    browser.close(&[]).await;
}

/// Errors as workers report them, and the line of each that says what went wrong.
const ERRORS: [(&str, &str); 12] = [
    (
        "exit code 1: /app/job.js:3\nthrow new TypeError('no address');\n^\n\nTypeError: no address\n    at send (/app/job.js:3:7)\n\nNode.js v22",
        "TypeError: no address",
    ),
    (
        "exit code 101: starting\nthread 'main' panicked at src/main.rs:2:5:\nno address\nnote: run with `RUST_BACKTRACE=1`",
        "no address",
    ),
    (
        "exit code 2: starting\npanic: no address\n\ngoroutine 1 [running]:\nmain.main()\n\t/app/main.go:4 +0x25",
        "panic: no address",
    ),
    (
        "exit code 1: starting\njob.rb:2:in 'send': no address (RuntimeError)\n\tfrom job.rb:5:in '<main>'",
        "job.rb:2:in 'send': no address (RuntimeError)",
    ),
    (
        "exit code 134 (SIGABRT): starting\nUnhandled exception. System.Exception: no address\n   at Job.Main()",
        "Unhandled exception. System.Exception: no address",
    ),
    (
        "java.lang.IllegalStateException: no address\n\tat Job.run(Job.java:7)\nCaused by: java.io.IOException\n\tat Job.read(Job.java:9)",
        "java.lang.IllegalStateException: no address",
    ),
    ("exit code 1: starting\ncp: cannot stat 'a'\ncleaning up", "cp: cannot stat 'a'"),
    ("exit code 7: starting\ncurl: (7) connection refused", "curl: (7) connection refused"),
    ("no address\nthe customer has none", "no address"),
    ("RuntimeError: declined\nCardError: no funds\n  at charge (shop/pay.py:7)", "RuntimeError: declined"),
    (
        "Traceback (most recent call last):\n  File \"a.py\", line 1\n    a()\nKeyError: 'to'",
        "KeyError: 'to'",
    ),
    (
        "exit code 1: + Exception Group Traceback (most recent call last):\n  |   File \"a.py\", line 1\n  | ExceptionGroup: batch (1 sub-exception)\n  +-+--- 1 ---\n    | KeyError: 'to'\n    +---",
        "ExceptionGroup: batch (1 sub-exception)",
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn the_headline_of_an_error_says_what_went_wrong_in_each_language() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u8> = atomix.get("/mail").await.unwrap();
    for (error, _) in ERRORS {
        tasks.submit(&1).await.unwrap();
        tasks.take().await.unwrap().fail(Failure::permanent(error)).await.unwrap();
    }
    let browser = Browser::open(&http, "/#/tasks?path=/mail").await;
    browser.until("$('.error')").await;
    let headlines = browser.run("return all('.error > bdi').map((line) => line.textContent)").await;
    assert_eq!(headlines, json!(ERRORS.map(|(_, headline)| headline)));
    browser.close(&[]).await;
}
