//! Tests the page of a journal.

use serde_json::json;

use super::browser::{Browser, rows};
use crate::support::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_journal_shows_its_retention_its_latest_items_and_the_lag_of_its_readers() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let retention = json!({"max_age_ms": 7_200_000, "max_bytes": 1 << 20, "when_full": "reject"});
    http.post("/v1/journals/create/usage", retention).await.ok();
    let append = async |item: &str| http.post("/v1/journals/append/usage", item).await.ok();
    let add_reader = async |name: &str| {
        http.put(&format!("/v1/journals/reader/usage?reader={name}&after=now"), "").await.ok()
    };
    add_reader("stale").await;
    let first = append("0").await;
    add_reader("billing").await;
    append("18446744073709551615").await;
    append(r#""<b>text</b>""#).await;
    add_reader("audit").await;
    http.post(&format!("/v1/journals/trim/usage?through={}", first["position"].as_str().unwrap()), "")
        .await
        .ok();

    let browser = Browser::open(&http, "/#/resources?path=/usage").await;
    browser.until("shows('2 h 0 min') && shows('1.0 MiB') && shows('Rejects new items')").await;
    let readers = "/^stale,missed dropped items,2,.*;audit,caught up,0,.*;billing,behind,2,/";
    browser.until(&format!("{readers}.test({})", rows("readers"))).await;
    let items = "all('td[data-label=Item]').map((cell) => cell.textContent).join()";
    browser.until(&format!(r#"{items} === '"<b>text</b>",18446744073709551615'"#)).await;
    append("7").await;
    browser
        .until(&format!("{items}.startsWith('7,') && {}.includes('audit,behind,1,')", rows("readers")))
        .await;
    browser.close(&[]).await;
}
