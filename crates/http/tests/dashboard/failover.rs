//! Tests how the overview page shows server failures.

use std::time::{SystemTime, UNIX_EPOCH};

use atomix::Status;
use atomix_http::Controls;
use futures_util::future::select_all;
use tokio::sync::watch;

use super::browser::Browser;
use crate::operators::controlled;

/// Notes the time at which each server's card first shows it as the leader.
const OBSERVER: &str = "window.led = {}; window.observer?.disconnect(); \
    window.observer = new MutationObserver(() => { \
        for (const card of all('[data-role=leader]')) window.led[card.dataset.server] ??= Date.now(); \
    }); \
    window.observer.observe(document.body, { subtree: true, attributes: true });";

/// Returns the next leader other than `old`, and the time of its election in milliseconds.
async fn next_leader(controls: Controls, old: u64) -> (u64, u128) {
    let leads = |mut statuses: watch::Receiver<Status>| {
        Box::pin(async move {
            let is_new =
                |status: &Status| status.role == "leader" && status.server.is_some_and(|id| id.0 != old);
            let leader = statuses.wait_for(is_new).await.ok().and_then(|status| status.server);
            let Some(leader) = leader else { return std::future::pending().await };
            leader.0
        })
    };
    let (leader, ..) = select_all(controls.statuses().into_iter().map(leads)).await;
    (leader, SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_failover_appears_after_each_button() {
    let (_atomix, controls, http) = controlled(3).await;
    let browser = Browser::open(&http, "/").await;
    for (fault, undo) in [("Kill", "Restart"), ("Freeze", "Unfreeze"), ("Isolate", "Reconnect")] {
        browser.until("shows('All servers ready') && $('[data-role=leader] footer')").await;
        let old =
            browser.run("return Number($('[data-role=leader]').dataset.server)").await.as_u64().unwrap();
        browser.run(OBSERVER).await;
        let election = tokio::spawn(next_leader(controls.clone(), old));
        browser.click(&format!("[aria-label='{fault} server {old}']")).await;
        // A starved machine may elect another leader before the page has seen this one.
        browser.until(&format!("Object.keys(window.led).some((server) => server != {old})")).await;
        let (new, elected) = election.await.unwrap();
        if let Some(shown) = browser.run(&format!("return window.led[{new}]")).await.as_u64() {
            println!(
                "{fault}: the page shows the new leader {} ms after its election",
                i128::from(shown) - elected as i128
            );
        }
        browser.until(&format!("$('[data-server=\"{old}\"][data-role=unreachable]')")).await;
        browser.shows(&format!("Server {old} stopped responding.")).await;
        let undo = format!("{undo} server {old}");
        browser.until(&format!("document.activeElement.ariaLabel === '{undo}'")).await;
        browser.click(&format!("[aria-label='{undo}']")).await;
    }
    browser.until("shows('All servers ready') && $('path.curve') && $('line.election')").await;

    controls.shutdown().await.unwrap();
    browser.until("shows('Last updated') && shows('Disconnected') && $('.stale .member')").await;
    browser.close(&[503]).await;
}
