//! Tests that pages are either current or marked as stale, and that alarms end with their cause.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use serde_json::json;

use super::browser::Browser;
use crate::operators::controlled;
use crate::support::{World, serve};

/// Returns an expression for the longest pause that the page made between two requests to a route.
fn longest_pause_ms(route: &str) -> String {
    format!(
        "Math.max(...performance.getEntriesByType('resource').filter(({{name}}) => name.includes('{route}')) \
            .map((request, at, all) => at && request.startTime - all[at - 1].responseEnd))"
    )
}

const RECORD_REQUESTS: &str = "performance.setResourceTimingBufferSize(1e6)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_request_that_waited_for_a_majority_does_not_delay_the_next_one() {
    let (atomix, controls, http) = controlled(3).await;
    let browser = Browser::open(&http, "/#/holders").await;
    browser.run(RECORD_REQUESTS).await;
    browser.shows("No clients are holding").await;
    for server in [1, 2] {
        http.put(&format!("/v1/dev/servers?server={server}&condition=killed"), "").await.ok();
    }
    browser.until("shows('Last updated') && shows('No leader is available') && $('.stale .empty')").await;
    for server in [1, 2] {
        http.put(&format!("/v1/dev/servers?server={server}&condition=running"), "").await.ok();
    }
    browser.until("!$('main .stale')").await;
    let _guard = atomix.lock("/after/the/outage").await.unwrap().lock().await.unwrap();
    browser.shows("/after/the/outage").await;
    browser.until(&format!("{} < 10_000", longest_pause_ms("participants"))).await;

    // A page that is opened during an outage also names its cause.
    for server in [1, 2] {
        http.put(&format!("/v1/dev/servers?server={server}&condition=killed"), "").await.ok();
    }
    browser.shows("No leader is available").await;
    browser.go("#/holders?folder=/after").await;
    browser.until("shows('No leader is available') && !shows('Last updated')").await;

    // Data is stale once it is old, even if no request has failed.
    let ages = "const { Poll } = await import('/dashboard/data/poll.js'); \
        const poll = new Poll(async () => 1, 60_000, 0); await frame(); poll.stop(); \
        const wasStale = poll.isStale; poll.loadedAt -= 70_000; return [wasStale, poll.isStale]";
    assert_eq!(browser.run(ages).await, json!([false, true]));
    browser.quit().await;
    controls.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn an_alarm_ends_with_its_cause_and_the_whole_overview_turns_gray_without_its_server() {
    let World { gateway, cluster: _cluster, .. } = World::new(1).await;
    // This alarm ends without a change of the members, as it does when a server has caught up.
    let is_behind = Arc::new(AtomicBool::new(true));
    let alarm = is_behind.clone();
    let doctor = from_fn(move |request: Request, next: Next| {
        let is_alarmed = request.uri().path() == "/v1/cluster/doctor" && alarm.load(Ordering::Relaxed);
        let finding =
            json!({"severity": "critical", "subject": "lag", "problem": "it lags", "remedy": "wait"});
        async move {
            if is_alarmed {
                json!({"findings": [finding]}).to_string().into_response()
            } else {
                next.run(request).await
            }
        }
    });
    let browser = Browser::open(&serve(gateway.router().layer(doctor)).await, "/").await;
    browser.run(RECORD_REQUESTS).await;
    browser.shows("1 critical problem").await;
    is_behind.store(false, Ordering::Relaxed);
    browser.until(&format!("!shows('critical problem') && {} < 20_000", longest_pause_ms("doctor"))).await;

    gateway.stop();
    let is_gray = "(part) => { while (part && getComputedStyle(part).filter !== 'grayscale(1)') part = part.parentElement; return part }";
    browser.until(&format!("shows('Disconnected') && all('.card, .page-head').every({is_gray})")).await;
    browser
        .until("all('.notice').some((it) => it.checkVisibility() && it.textContent.includes('Last updated'))")
        .await;
    browser.close(&[503]).await;
}
