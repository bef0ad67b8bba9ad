//! What an operator does in the dashboard.

use atomix::queue::Failure;
use atomix::{DistributedTaskQueue, Loss};
use axum::Router;

use super::browser::{Browser, ENTER, ESCAPE, TAB};
use crate::operators::add_rules;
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
    browser.shows(&format!("with token {}", first.token())).await;
    browser.shows("A connected holder learns of the revocation at once.").await;
    browser.press(ESCAPE).await;
    browser.until("!$('dialog') && document.activeElement.ariaLabel.includes('/jobs/nightly')").await;

    // The lock changes hands while the dialog is open.
    browser.press(ENTER).await;
    browser.until("$('dialog[open]') && document.activeElement.textContent === 'Cancel'").await;
    drop(first);
    let second = lock.lock().await.unwrap();
    browser.press(&format!("{TAB}{ENTER}")).await;
    browser.shows("/jobs/nightly has another holder now").await;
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
    browser.shows(&format!("with token {}", second.token())).await;
    browser.press(&format!("{TAB}{ENTER}")).await;
    second.lost().await;
    assert_eq!((second.loss(), other_guard.loss()), (Some(Loss::Revoked), None));
    drop(second);
    browser.until("shows('is revoked.') && !shows('/jobs/nightly')").await;

    let session = other.session().await.unwrap().id();
    browser.go("#/sessions").await;
    browser.tab_to(&format!("[aria-label='End session {session}']")).await;
    browser.press(ENTER).await;
    browser.shows(&format!("End session {session}?")).await;
    browser.press(&format!("{TAB}{ENTER}")).await;
    other_guard.lost().await;
    browser.shows(&format!("Session {session} is ending.")).await;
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

    browser.until("shows('Limited rights') && shows('Enter a folder that you may read')").await;
    browser.tab_to(".scope input").await;
    browser.press(&format!("shop{ENTER}")).await;
    browser.shows("first motto").await;
    http.with_token(&manager).put("/v1/values/value/shop/motto", "\"second motto\"").await.ok();
    browser.shows("second motto").await;
    browser.go("#/overview").await;
    browser.shows("The doctor needs the right").await;

    browser.click(".bar button:last-child").await;
    browser.until(&format!("{asks} && sessionStorage.length <= 1")).await;
    browser.close(&[401, 403]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn an_entry_is_edited_and_deleted_only_in_the_version_that_was_shown() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let entry = "/v1/maps/entry/prices?key=7&json_key=true";
    http.put(&format!("{entry}&ttl_ms=600000"), 30).await.ok();
    let browser = Browser::open(&http, "/#/resources?path=/prices").await;
    browser.until(r#"$("td[data-label='Time to live']")?.textContent.includes(' min ')"#).await;
    browser.click("[aria-label='Edit entry 7']").await;
    browser.click("dialog textarea").await;
    browser.press("5").await;
    browser.click("dialog .tools button:last-child").await;
    browser.until("shows('The entry is saved.') && shows('305') && !$('dialog')").await;
    assert_eq!(http.get(entry).await.ok(), 305);
    assert!(http.get("/v1/maps/ttl/prices?key=7&json_key=true").await.ok()["ttl_ms"].is_u64());

    browser.click("[aria-label='Delete entry 7']").await;
    browser.shows("Delete this entry?").await;
    http.put(entry, 41).await.ok();
    browser.click("dialog .tools button:last-child").await;
    browser.shows("client has changed or removed the entry").await;
    browser.press(ESCAPE).await;
    browser.until("!$('dialog') && all('td').some((cell) => cell.textContent === '41')").await;
    browser.click("[aria-label='Delete entry 7']").await;
    browser.click("dialog .tools button:last-child").await;
    browser.shows("The map is empty.").await;

    atomix.map::<u8, Vec<f64>>("/prices").await.unwrap().put(&8, &vec![f64::NAN]).await.unwrap();
    browser.until(r#"$("[aria-label='Edit entry 8']")?.ariaDisabled === 'true'"#).await;
    // The page may ask for the time to live of an entry that has just gone.
    browser.close(&[404, 412]).await;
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
    browser.until("shows('In memory') && shows('3 dead tasks') && !shows('Sign in')").await;
    browser.click(".findings a[href='#/tasks?path=/mail']").await;
    browser.shows("Running").await;
    let act = async |label: &str, report: &str| {
        let button = format!("all('button').find((button) => button.textContent === '{label}')");
        browser.until(&format!("!$('dialog') && {button}")).await;
        browser.run(&format!("{button}.click()")).await;
        browser.click("dialog .tools button:last-child").await;
        browser.shows(report).await;
    };
    act("Pause", "workers get no task").await;
    assert!(tasks.is_paused().await.unwrap());
    act("Discard", "is discarded.").await;
    assert_eq!(tasks.counts().await.unwrap().dead, 2);
    act("Discard all", "The tasks are discarded.").await;
    act("Resume", "The queue is resumed.").await;
    assert_eq!((tasks.counts().await.unwrap().dead, tasks.is_paused().await.unwrap()), (0, false));
    browser.close(&[]).await;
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
