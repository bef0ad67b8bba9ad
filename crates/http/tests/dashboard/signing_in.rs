//! Tests signing in during an outage, and in the setups that operators use in production.

use atomix::queue::Failure;
use atomix::{DistributedTaskQueue, Right, new_token};
use atomix_http::server::Server;
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;

use super::browser::{Browser, ENTER, IS_LIVE};
use crate::operators::add_rules;
use crate::rights::restart_without_a_leader;
use crate::server::{authority, https};
use crate::support::{Http, World, serve};

const ASKS: &str = "document.activeElement.name === 'token'";

async fn sign_in(browser: &Browser, token: &str) {
    browser.until(ASKS).await;
    browser.press(&format!("{token}{ENTER}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_restarted_cluster_without_a_leader_asks_for_a_token_and_calls_none_unknown() {
    let mut world = World::new(3).await;
    let [manager, reader] = add_rules(&world.atomix).await;
    restart_without_a_leader(&mut world.cluster).await;
    let browser = Browser::open(&world.http, "/").await;
    browser.until(&format!("{ASKS} && shows('The cluster has no leader') && !$('.member, .findings')")).await;
    sign_in(&browser, new_token().unwrap().expose()).await;
    browser.until(r#"shows("The cluster can't check tokens yet") && !shows('unknown')"#).await;
    sign_in(&browser, manager.expose()).await;
    browser.until("shows('No leader') && all('.member').length === 3").await;

    browser.choose("Sign out").await;
    browser.shows("The cluster has no leader").await;
    world.cluster.restart(1).await.unwrap();
    browser.until(&format!("{ASKS} && !shows('no leader')")).await;
    sign_in(&browser, reader.expose()).await;
    browser
        .until("shows('You are signed in as reader') && shows('close sessions, or control servers')")
        .await;
    browser.close(&[401, 503]).await;
}

/// Returns a reverse proxy that serves `upstream` below `/tools/atomix/`, and removes that prefix.
fn proxy(upstream: Http) -> Router {
    Router::new().fallback(async move |request: Request| {
        let (head, body) = request.into_parts();
        let Some(rest) = head.uri.path_and_query().unwrap().as_str().strip_prefix("/tools/atomix/") else {
            return StatusCode::NOT_FOUND.into_response();
        };
        let add = |http: Http, (name, value): (&axum::http::HeaderName, &axum::http::HeaderValue)| {
            http.with(name.as_str(), value.to_str().unwrap())
        };
        let forwarded = head.headers.iter().fold(upstream.with("x-forwarded-for", "192.0.2.7"), add);
        forwarded.begin(head.method.as_str(), &format!("/{rest}"), body).await
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_user_with_one_folder_works_over_https_and_through_a_proxy_with_a_prefix() {
    let World { atomix, gateway, http, cluster } = World::with(1, |it| it.host("atomix.test")).await;
    http.put("/v1/values/value/secret/motto", "\"a secret\"").await.ok();
    let [manager, user] = add_rules(&atomix).await;
    let atomix = cluster.client_builder().token(manager).connect(cluster.addresses()).await.unwrap();
    atomix.permissions().await.unwrap().add("reader", &[Right::Write], "/shop/mail").await.unwrap();
    let motto = atomix.value::<String>("/shop/motto").await.unwrap();
    let tasks: DistributedTaskQueue<u8> = atomix.get("/shop/mail").await.unwrap();
    tasks.submit(&1).await.unwrap();
    let [secure, secure_proxy] = [gateway.router(), proxy(http.clone())].map(|router| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        Server::builder(listener).https(https(&authority().1)).start(router).unwrap()
    });
    let browser = Browser::at("about:blank").await;
    for site in [
        format!("https://atomix.test:{}/", secure.address().port()),
        format!("https://atomix.test:{}/tools/atomix/", secure_proxy.address().port()),
        format!("http://atomix.test:{}/tools/atomix/", serve(proxy(http.clone())).await.address.port()),
    ] {
        browser.load(&format!("{site}#/resources?path=/shop/motto")).await;
        browser.until(&format!("{ASKS} && shows('unencrypted') === {}", site.starts_with("http:"))).await;
        sign_in(&browser, user.expose()).await;
        browser.until(IS_LIVE).await;
        motto.set(&site).await.unwrap();
        browser.until(&format!("shows('{site}') && !shows('secret')")).await;
        browser.choose("Edit").await;
        browser.shows("You need the write permission for this path.").await;
        browser.click("dialog .tools button:last-child").await;
        browser.until("$('dialog .notice')?.textContent.includes('write')").await;
        browser.click("dialog .tools button").await;

        tasks.take().await.unwrap().fail(Failure::permanent("no address")).await.unwrap();
        browser.click("nav a[href^='#/tasks']").await;
        browser.shows("1 dead").await;
        browser.choose("Revive").await;
        browser.confirm("revived.").await;
        browser.choose("Sign out").await;
        browser.until(&format!("{ASKS} && !location.hash.includes('shop') && !sessionStorage.length")).await;
    }
    browser.close(&[401, 403]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_user_finds_their_folders_and_leaves_no_filters_behind() {
    let World { atomix, http, cluster, .. } = World::new(1).await;
    for folder in ["billing", "shop", "tax", "users"] {
        http.put(&format!("/v1/values/value/{folder}/{folder}-data"), 1).await.ok();
    }
    let [manager, reader] = add_rules(&atomix).await;
    let atomix = cluster.client_builder().token(manager.clone()).connect(cluster.addresses()).await.unwrap();
    let permissions = atomix.permissions().await.unwrap();
    let permit = async |folder: &str| permissions.add("reader", &[Right::Read], folder).await.unwrap();
    permit("/billing").await;
    let browser = Browser::open(&http, "/#/resources").await;
    sign_in(&browser, reader.expose()).await;
    browser.until("shows('billing-data') && !shows('Show all folders')").await;
    browser.click(".notice a[href$='folder=/shop']").await;
    browser.shows("shop-data").await;

    // A rejected page recovers when the user gets another folder.
    browser.go("#/resources?folder=/tax&filter=data").await;
    browser.shows("Try again").await;
    permit("/tax").await;
    browser.shows("tax-data").await;
    // A 0.2.0 leader doesn't report the folders, so the user has to try again.
    let older = r#"const real = fetch; window.fetch = async (url, options) =>
        url.pathname.endsWith('probe') ? Response.json({ read_micros: 1, manages: false, folders: [] }) : real(url, options)"#;
    browser.run(older).await;
    browser.shows("Show all folders").await;
    browser.go("#/resources?folder=/users&filter=data").await;
    browser.shows("enter a path that you have permission").await;
    permit("/users").await;
    browser.choose("Try again").await;
    browser.shows("users-data").await;

    browser.choose("Sign out").await;
    sign_in(&browser, manager.expose()).await;
    browser.shows("Overview").await;
    browser.run("window.hasMoved = false; onpopstate = () => { hasMoved = true }; history.back()").await;
    browser
        .until("window.hasMoved !== false && location.hash === '#/' && $('h1').textContent === 'Overview'")
        .await;
    browser.close(&[401, 403]).await;
}
