//! Tests the information that pages display, and that leaving a page open puts little load on the cluster.

use atomix::DistributedTaskQueue;
use atomix::queue::Failure;

use super::browser::{Browser, IS_LIVE};
use crate::support::World;
use crate::viewing::{check_log_growth, named};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn every_page_shows_the_cluster_name_and_the_doctors_warnings() {
    let World { http, atomix, cluster: _cluster, .. } = named("shop-production").await;
    let tasks: DistributedTaskQueue<u8> = atomix.get("/mail").await.unwrap();
    tasks.submit(&1).await.unwrap();
    tasks.take().await.unwrap().fail(Failure::permanent(Failure::new("no address"))).await.unwrap();
    let browser = Browser::open(&http, "/#/sessions").await;
    let header = "$('.cluster-name')?.textContent === 'shop-production' && document.title.includes('shop-production') \
        && $('#health a')?.textContent.includes('warning')";
    for page in ["sessions", "holders", "overview", "resources", "tasks"] {
        browser.go(&format!("#/{page}")).await;
        browser.until(header).await;
    }
    browser.choose("Discard").await;
    browser.until("$('dialog')?.textContent.includes('shop-production')").await;
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn an_election_shows_the_data_of_its_current_leader() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let opened = http.post("/v1/sessions", r#"{"ttl_ms": 120000}"#).await.ok();
    let candidate = http.with("atomix-session", opened["session"].as_str().unwrap());
    candidate.put("/v1/elections/leader/scheduler", r#"{"data": {"url": "10.0.0.7:80"}}"#).await.ok();
    let browser = Browser::open(&http, "/#/resources?path=/scheduler").await;
    browser.shows("10.0.0.7:80").await;
    candidate.delete("/v1/sessions/current").await.ok();
    browser.until("shows('No leader is elected.') && !shows('10.0.0.7:80')").await;
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn an_open_map_page_adds_no_log_entries_for_its_rows() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let map = atomix.map::<u8, u8>("/map").await.unwrap();
    for key in 0..50 {
        map.put(&key, &1).await.unwrap();
    }
    let browser = Browser::at("about:blank").await;
    let reads =
        "performance.getEntriesByType('resource').filter(({name}) => name.includes('maps/entries')).length";
    let viewing = async {
        browser.load(&format!("http://{}/#/resources?path=/map", http.address)).await;
        browser.until(&format!("{IS_LIVE} && all('tbody tr').length === 50 && {reads} >= 3")).await;
    };
    // The gateway opens a session, opens the map and watches it.
    check_log_growth(&atomix, 12, viewing).await;
    browser.close(&[]).await;
}
