//! Tests that important information remains visible on both laptop and phone screens.

use serde_json::json;

use super::browser::Browser;
use crate::support::World;

const HOST: &str = "invoice-worker-7d9f8b6c5d-x2k4q.eu-central-1.compute.internal";
/// Returns the texts that are cut off or need scrolling. Only the tree and folded JSON may cut theirs.
const CUT_TEXTS: &str = "return all('html, .scrolls, td, main bdi:not(.row *, .cell *)') \
    .filter((part) => part.scrollWidth > part.clientWidth + 1).map((part) => part.textContent)";
/// Returns the number of horizontal positions that the buttons *Revive* have.
const REVIVE_POSITIONS: &str =
    "return new Set(all('[aria-label^=Revive]').map((button) => button.offsetLeft)).size";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn an_http_worker_with_long_names_is_shown_whole_and_described_truly() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let process = json!({"ttl_ms": 120_000, "program": "invoices", "host": HOST, "pid": 3_141_592});
    let opened = http.post("/v1/sessions", process).await.ok();
    let worker = http.with("atomix-session", opened["session"].as_str().unwrap());
    worker.put("/v1/locks/holder/billing/production/invoices/nightly-reconciliation", "").await.ok();
    worker.put("/v1/groups/members/web", json!({"id": HOST, "data": 1})).await.ok();
    for (take, key) in [("take-1", "short"), ("take-2", HOST)] {
        http.post(&format!("/v1/tasks/submit/mail?key={key}"), 1).await.ok();
        let task =
            worker.with("idempotency-key", take).post("/v1/tasks/take/mail?wait_ms=10000", "").await.ok();
        let fail = format!("/v1/tasks/fail/mail?grant={}", task["grant"]);
        worker.post(&fail, json!({"error": "no address", "retry": false})).await.ok();
    }

    let browser = Browser::open(&http, "/#/holders").await;
    for place in ["#/holders", "#/sessions", "#/resources?path=/web", "#/tasks?path=/mail"] {
        browser.go(place).await;
        browser.shows(HOST).await;
        for width in [400, 1280] {
            browser.set_width(width).await;
            assert_eq!(browser.run(CUT_TEXTS).await, json!([]), "{place} at {width} pixels");
        }
    }
    assert_eq!(browser.run(REVIVE_POSITIONS).await, 1);

    let is_for_http = "shows('until it next renews its session') && !shows('immediately')";
    browser.go("#/holders").await;
    browser.click("button[aria-label^=Revoke]").await;
    browser.until(is_for_http).await;
    browser.click("dialog button").await;
    browser.until("!$('dialog')").await;
    browser.click("td[data-label=Session] a").await;
    browser.click("button[aria-label^=Close]").await;
    browser.until(is_for_http).await;
    browser.close(&[]).await;
}
