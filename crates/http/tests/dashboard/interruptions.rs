//! Tests that an action reports the truth if its response is lost, or if someone else acts while its dialog is
//! open.

use atomix::DistributedTaskQueue;

use super::browser::{Browser, ENTER, ESCAPE};
use crate::support::World;

/// Makes the page's next write reach the gateway, but lose its response.
const LOSE_A_RESPONSE: &str = "const real = fetch; window.fetch = async (url, options) => { \
    const response = await real(url, options); \
    if (options.method === 'GET') return response; \
    window.fetch = real; throw new TypeError('lost'); }";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_write_whose_response_was_lost_takes_effect_once() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let counter = atomix.long("/counter").await.unwrap();
    counter.set(1).await.unwrap();
    let browser = Browser::open(&http, "/#/resources?path=/counter").await;
    let lose = async || {
        browser.run(LOSE_A_RESPONSE).await;
        browser.confirm("you can safely try again").await;
    };
    browser.click("[aria-label='Edit counter']").await;
    browser.fill("Value", "2").await;
    lose().await;
    browser.press(ENTER).await;
    browser.shows("Your earlier attempt had already taken effect. Counter saved.").await;

    // If the second attempt differs, the conflict may be with the first one.
    browser.until("$('pre').textContent === '2'").await;
    browser.choose("Edit").await;
    browser.fill("Value", "3").await;
    lose().await;
    browser.fill("Value", "4").await;
    browser.press(ENTER).await;
    browser.until("shows('Your earlier attempt may have taken effect.') && !shows('another client')").await;
    assert_eq!(counter.get().await.unwrap(), 3);

    // If the cluster has no space for the idempotency key, the write goes without one.
    let reject_keys = "const real = fetch; window.fetch = async (url, options) => { \
        if (!options.headers.has('idempotency-key')) return real(url, options); \
        window.fetch = real; \
        const init = { status: 429, headers: { 'content-type': 'application/problem+json' } }; \
        return Response.json({ status: 429, code: 'limit', detail: 'full' }, init); }";
    browser.press(ESCAPE).await;
    browser.until("$('pre').textContent === '3'").await;
    browser.choose("Edit").await;
    browser.fill("Value", "5").await;
    browser.run(reject_keys).await;
    browser.press(ENTER).await;
    browser.until("!$('dialog') && $('pre').textContent === '5'").await;

    // Canceling a running task twice would let the next task start while the worker is still running.
    let tasks: DistributedTaskQueue<u8> = atomix.get("/mail").await.unwrap();
    tasks.submit(&1).await.unwrap();
    let _running = tasks.take().await.unwrap();
    browser.go("#/tasks?path=/mail&state=in-hand").await;
    browser.choose("Cancel").await;
    lose().await;
    browser.confirm("had already taken effect. Task").await;
    browser.shows("canceled, waiting for its worker to stop").await;
    assert_eq!(tasks.counts().await.unwrap().in_hand, 1);
    browser.close(&[412]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_deleted_resource_stays_deleted_and_a_longer_pause_is_reported() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    http.put("/v1/numbers/value/counter", 0).await.ok();
    http.put("/v1/maps/entry/map?key=a", 0).await.ok();
    let browser = Browser::open(&http, "/#/resources").await;
    // Both of these conditions would hold in a new resource.
    for (path, action, fields) in
        [("/counter", "Edit", &["Value"][..]), ("/map", "Add entry", &["Key", "Value"])]
    {
        browser.go(&format!("#/resources?path={path}")).await;
        browser.choose(action).await;
        for field in fields {
            browser.fill(field, "1").await;
        }
        atomix.delete(path).await.unwrap();
        browser.confirm("Nothing was changed, because the resource no longer exists.").await;
        assert_eq!(atomix.exists(path).await.unwrap(), None);
        browser.press(ESCAPE).await;
    }

    http.post("/v1/tasks/submit/mail", 1).await.ok();
    browser.go("#/tasks?path=/mail").await;
    for (query, report) in [
        ("", "Already paused until someone resumes it."),
        ("?for_ms=9000000", "Already paused for another 2 h"),
    ] {
        browser.choose("Pause").await;
        browser.fill("Duration", "3s").await;
        http.post(&format!("/v1/tasks/pause/mail{query}"), "").await.ok();
        browser.press(ENTER).await;
        browser.shows(report).await;
        http.post("/v1/tasks/resume/mail", "").await.ok();
    }
    browser.close(&[]).await;
}
