//! Tests the dashboard when it is opened by host name. Over plain HTTP, browsers don't send `Sec-Fetch-Site`
//! to such hosts.

use atomix_http::server::Server;
use axum::Router;
use axum::response::Html;

use super::browser::{Browser, ENTER, IS_LIVE, TAB};
use crate::server::{authority, https};
use crate::support::{World, serve};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn streams_and_actions_work_under_a_host_name() {
    let World { atomix, gateway, http, cluster: _cluster } =
        World::with(1, |it| it.host("atomix.test")).await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let secure = Server::builder(listener).https(https(&authority().1)).start(gateway.router()).unwrap();
    let value = atomix.value::<String>("/value").await.unwrap();
    let map = atomix.map::<u32, String>("/map").await.unwrap();
    let topic = atomix.topic::<String>("/topic").await.unwrap();
    let lock = atomix.lock("/lock").await.unwrap();
    let browser = Browser::at("about:blank").await;
    let port = http.address.port();
    for site in [
        format!("http://atomix.test:{port}"),
        format!("http://ATOMIX.Test:{port}"),
        format!("https://atomix.test:{}", secure.address().port()),
    ] {
        let text = |what: &str| format!("{what} at {site}");
        browser.load(&format!("{site}/#/resources?path=/value")).await;
        browser.until(IS_LIVE).await;
        value.set(&text("a value")).await.unwrap();
        browser.shows(&text("a value")).await;
        browser.go("#/resources?path=/map").await;
        browser.until(IS_LIVE).await;
        map.put(&1, &text("an entry")).await.unwrap();
        browser.shows(&text("an entry")).await;
        browser.go("#/resources?path=/topic").await;
        browser.until(&format!("shows('Latest messages') && {IS_LIVE}")).await;
        topic.publish(&text("a message")).await.unwrap();
        browser.shows(&text("a message")).await;

        let guard = lock.lock().await.unwrap();
        browser.go("#/holders").await;
        browser.click("button[aria-label^=Revoke]").await;
        browser.shows(&format!("with fencing token {}", guard.token())).await;
        browser.press(&format!("{TAB}{ENTER}")).await;
        guard.lost().await;
        drop(guard);
        browser.shows("Revoked the lock").await;
    }
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_page_of_another_origin_opens_no_stream_and_writes_nothing() {
    let World { atomix, http, cluster: _cluster, .. } = World::with(1, |it| it.host("atomix.test")).await;
    let other = serve(Router::new().fallback(async || Html("another site"))).await;
    let browser = Browser::at("about:blank").await;
    let api = format!("http://atomix.test:{}/v1", http.address.port());
    let requests = format!(
        "for (const mode of ['cors', 'no-cors']) for (const headers of [{{}}, {{'x-requested-with': 'a page'}}]) {{
            const options = {{mode, headers, referrerPolicy: 'no-referrer'}};
            await fetch('{api}/maps/events/m', options).catch(() => {{}});
            await fetch('{api}/numbers/add/n', {{...options, method: 'POST', body: '1'}}).catch(() => {{}});
        }}"
    );
    for host in ["other.test", "atomix.test"] {
        browser.load(&format!("http://{host}:{}/", other.address.port())).await;
        browser.run(&requests).await;
        assert_eq!([atomix.exists("/m").await.unwrap(), atomix.exists("/n").await.unwrap()], [None, None]);
    }
    // The same requests have an effect if they come from the gateway's origin.
    browser.load(&format!("{api}/cluster/status")).await;
    browser.run(&requests).await;
    assert!(atomix.exists("/m").await.unwrap().is_some() && atomix.exists("/n").await.unwrap().is_some());
    browser.quit().await;
}
