//! Tests operator actions in the dashboard, such as revoking a lock or ending a session.

use std::time::Duration;

use atomix::Loss;
use axum::Router;
use futures_util::future::join_all;
use serde_json::json;

use super::browser::{Browser, ENTER, ESCAPE, TAB};
use crate::operators::add_rules;
use crate::processes::session_of;
use crate::support::{World, serve};

const REVOKE: &str = "button[aria-label^=Revoke]";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn the_keyboard_revokes_the_grant_that_was_shown_and_ends_a_session() {
    let World { atomix, cluster, http, .. } = World::new(1).await;
    let lock = atomix.lock("/jobs/nightly").await.unwrap();
    let first = lock.lock().await.unwrap();
    let browser = Browser::open(&http, "/#/holders").await;
    browser.tab_to(REVOKE).await;
    let other = cluster.client().await.unwrap();
    let other_guard = other.lock("/a/lock/in/the/row/above").await.unwrap().lock().await.unwrap();
    browser.shows("/a/lock/in/the/row/above").await;
    browser.press(ENTER).await;
    browser.shows(&format!("with fencing token {}", first.token())).await;
    browser.shows("A connected holder is notified immediately.").await;
    browser.press(ESCAPE).await;
    browser.until("!$('dialog') && document.activeElement.ariaLabel.includes('/jobs/nightly')").await;

    // The lock changes hands while the dialog is open.
    browser.press(ENTER).await;
    browser.until("$('dialog[open]') && document.activeElement.textContent === 'Cancel'").await;
    drop(first);
    let second = lock.lock().await.unwrap();
    browser.press(&format!("{TAB}{ENTER}")).await;
    browser.shows("/jobs/nightly now has a different holder").await;
    assert_eq!(second.loss(), None);
    browser.press(ESCAPE).await;
    browser
        .until(&format!(
            "!$('dialog') && all('td').some((cell) => cell.textContent === '{}')",
            second.token()
        ))
        .await;

    browser.tab_to("button[aria-label*='/jobs/nightly']").await;
    browser.press(ENTER).await;
    browser.shows(&format!("with fencing token {}", second.token())).await;
    browser.press(&format!("{TAB}{ENTER}")).await;
    second.lost().await;
    assert_eq!((second.loss(), other_guard.loss()), (Some(Loss::Revoked), None));
    drop(second);
    browser.until("shows('Revoked the lock') && !shows('/jobs/nightly')").await;

    let session = other.session().await.unwrap().id();
    browser.go("#/sessions").await;
    browser.tab_to(&format!("[aria-label='Close session {session}']")).await;
    browser.press(ENTER).await;
    browser.shows(&format!("Close session {session}?")).await;
    browser.press(&format!("{TAB}{ENTER}")).await;
    other_guard.lost().await;
    browser.shows(&format!("Closing session {session}.")).await;
    browser.close(&[412]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_token_opens_its_own_folder_below_a_prefix() {
    let World { atomix, gateway, http, cluster: _cluster } = World::new(1).await;
    http.put("/v1/values/value/shop/motto", "\"first motto\"").await.ok();
    let [manager, reader] = add_rules(&atomix).await;
    let nested = serve(Router::new().nest("/tools/atomix", gateway.router())).await;
    let browser = Browser::open(&nested, "/tools/atomix#/resources?path=/shop/motto").await;
    let asks = "document.activeElement.name === 'token'";
    browser.until(asks).await;
    browser.press(&format!("a-guess{ENTER}")).await;
    browser.until(&format!("$('[role=alert] .notice') && {asks}")).await;
    browser.press(&format!("{}{ENTER}", reader.expose())).await;

    browser.until("shows('Limited permissions') && shows('only shows the folder /shop')").await;
    browser.shows("first motto").await;
    http.with_token(&manager).put("/v1/values/value/shop/motto", "\"second motto\"").await.ok();
    browser.shows("second motto").await;
    browser.go("#/overview").await;
    browser.shows("to run the doctor").await;

    browser.click(".bar button:last-child").await;
    browser.until(&format!("{asks} && !sessionStorage.length")).await;
    browser.close(&[401, 403]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_group_shows_the_data_of_its_members_and_the_dead_ones() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    for number in [1, 2] {
        let opened = http.post("/v1/sessions", r#"{"ttl_ms": 120000}"#).await.ok();
        let own = http.with("atomix-session", opened["session"].as_str().unwrap());
        own.put(
            "/v1/groups/members/web",
            format!(r#"{{"id": "web-{number}", "data": "10.0.0.{number}:80"}}"#),
        )
        .await
        .ok();
        if number == 2 {
            own.delete("/v1/sessions/current").await.ok();
        }
    }
    let browser = Browser::open(&http, "/#/resources?path=/web").await;
    browser.until("shows('10.0.0.1:80') && shows('web-2') && shows('dead')").await;
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_revocation_names_every_grant_that_it_takes_and_only_the_dashboard_is_called_that() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let shards = atomix.shards::<u8>("/orders", 3).await.unwrap();
    // The handlers don't stop, so the page keeps showing which shards were revoked.
    let member = shards.member("web-1", &1).never_drop_handlers();
    tokio::spawn(member.run_spawned(async |_| std::future::pending().await));
    http.get("/v1/cluster/probe").await.ok();
    let browser = Browser::open(&http, "/#/sessions").await;
    let row = |text: &str| format!("all('tbody tr').filter((row) => row.textContent.includes('{text}'))");
    let own = row("this dashboard");
    browser.until(&format!("{own}.length === 1 && {own}[0].textContent.includes('HTTP dashboard')")).await;
    browser.until(&format!("{}.length === 1", row("HTTP gatewayconnected"))).await;

    browser.go("#/holders").await;
    browser.until(&format!("all('{REVOKE}').length === 3")).await;
    let token = "(button) => Number(button.closest('tr').querySelector('[data-label^=Fencing]').textContent)";
    let by_token = format!("const token = {token}; all('{REVOKE}').sort((a, b) => token(a) - token(b))");
    browser.run(&format!("{by_token}[1].click()")).await;
    browser.until("shows('Revoke this shard?') && !shows('Also revoked')").await;
    browser.confirm("Revoked the shard of").await;
    browser.until(&format!("{}.length === 1", row("revoked"))).await;

    // A semaphore also takes the holder's earlier permits.
    let slots = atomix.semaphore("/slots", 2).await.unwrap();
    let _permits = (slots.acquire(1).await.unwrap(), slots.acquire(1).await.unwrap());
    browser.until(&format!("all('{REVOKE}').length === 4")).await;
    browser.run(&format!("{{ {by_token}[3].click() }}")).await;
    browser.until("shows('Revoke this permit and 1 other?') && shows('Also revoked')").await;
    browser.confirm("Revoked the permit and 1 other").await;
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn the_busiest_session_is_the_job_that_holds_the_lock() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let (job, session) = session_of(&http, 4242).await;
    job.put("/v1/locks/holder/jobs/nightly", "").await.ok();
    let work = async {
        while job.put("/v1/sessions/current", "").await.status < 300 {
            join_all((0..20).map(|number| job.put("/v1/values/value/done", number))).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let operate = async {
        let browser = Browser::open(&http, "/#/sessions").await;
        browser.choose("Busiest first").await;
        let close = format!("tbody tr:first-child [aria-label='Close session {session}']");
        browser
            .until(&format!("$({}) && $('tbody tr').textContent.includes('pid 4242')", json!(close)))
            .await;
        browser.click(&format!("[aria-label='Close session {session}']")).await;
        browser.shows("Holds/jobs/nightly (lock)").await;
        browser.confirm("Closing session").await;
        browser.close(&[]).await;
    };
    // The job stops when it learns that its session was closed.
    tokio::join!(work, operate);
}
