//! Tests that the dashboard never interprets user data as markup, and that pages update as resources change.

use atomix::QueueSettings;
use atomix::queue::Outcome;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use super::browser::{Browser, IS_LIVE};
use crate::support::World;

/// Returns a text with markup, a change of direction and a control character; and what the page must show.
fn marked_up(name: &str) -> (String, String) {
    let markup = format!("<b class=injected>{name}<img src=x onerror='window.ran=1'>&amp;");
    (format!("{markup}\u{202e}z\u{85}{}", "w".repeat(60)), format!("{markup}\\u{{202e}}z"))
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Waits until the page shows the text, and checks that no text has become an element or widened the page.
async fn shows_as_text(browser: &Browser, shown: &str) {
    browser.shows(shown).await;
    let damage = "const { scrollWidth, clientWidth } = document.documentElement; \
        return [all('.injected, main img, dialog img').length, window.ran ?? 0, scrollWidth - clientWidth, \
            Number(/[\\u202e\\u0085]/.test(document.body.textContent))]";
    assert_eq!(browser.run(damage).await, json!([0, 0, 0, 0]), "{shown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn markup_is_text_on_each_page() {
    let World { atomix, cluster, http, .. } = World::new(1).await;
    let [name, key, value, label, error] = ["path", "key", "value", "label", "error"].map(marked_up);
    let path = |kind: &str| format!("/{}/../{kind}", name.0);
    let page = |page: &str, kind: &str| format!("#/{page}?path={}", encoded(&path(kind)));
    let before_escapes = |(_, shown): &(String, String)| shown.split('\\').next().unwrap().to_owned();
    let map = atomix.map::<String, String>(&path("map")).await.unwrap();
    map.put(&key.0, &value.0.repeat(500)).await.unwrap();
    let labelled = cluster.client_builder().label(&label.0).connect(cluster.addresses()).await.unwrap();
    let _guard = labelled.lock(&path("lock")).await.unwrap().lock().await.unwrap();
    let queue =
        atomix.task_queue::<String>(&path("queue"), QueueSettings::default().attempts(1)).await.unwrap();
    tokio::select! {
        outcome = queue.submit_and_wait(&value.0) => assert_ne!(outcome.unwrap(), Outcome::Done),
        _ = queue.work(async |_: String| Err::<(), _>(std::io::Error::other(error.0.clone()))) => panic!("it has ended"),
    }

    let browser = Browser::open(&http, &format!("/{}", page("resources", "map"))).await;
    for shown in [name.1.clone(), before_escapes(&key), before_escapes(&value)] {
        shows_as_text(&browser, &shown).await;
    }
    for place in ["#/sessions", "#/holders"] {
        browser.go(place).await;
        shows_as_text(&browser, &before_escapes(&label)).await;
    }
    browser.click("button[aria-label^=Revoke]").await;
    shows_as_text(&browser, "Revoke this lock?").await;
    browser.click("dialog button").await;

    browser.go(&page("tasks", "queue")).await;
    shows_as_text(&browser, &before_escapes(&error)).await;
    browser.click("button[aria-label^=Revive]").await;
    shows_as_text(&browser, "Last error").await;
    browser.click("dialog [data-tone=primary]").await;
    browser.shows("revived.").await;
    let counts = queue.counts().await.unwrap();
    assert_eq!(counts.dead, 0);
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn content_is_live_and_exact() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let map = atomix.map::<u64, (i64, String)>("/map").await.unwrap();
    map.put(&u64::MAX, &(i64::MIN + 1, "\"value\": }".into())).await.unwrap();
    let number = atomix.long("/number").await.unwrap();
    number.set(i64::MAX - 1).await.unwrap();
    let topic = atomix.topic::<u64>("/topic").await.unwrap();
    atomix.set::<u64>("/set").await.unwrap().add(&((1 << 53) + 1)).await.unwrap();

    let browser = Browser::open(&http, "/#/resources?path=/map").await;
    browser
        .until(&format!("shows('18446744073709551615') && shows('-9223372036854775807') && {IS_LIVE}"))
        .await;
    map.put(&1, &(0, "a later entry".into())).await.unwrap();
    browser.shows("a later entry").await;
    map.clear().await.unwrap();
    browser.shows("The map is empty.").await;

    browser.go("#/resources?path=/set").await;
    browser.shows("9007199254740993").await;
    browser.go("#/resources?path=/topic").await;
    browser.until(&format!("shows('Latest messages') && {IS_LIVE}")).await;
    topic.publish(&(u64::MAX - 2)).await.unwrap();
    browser.shows("18446744073709551613").await;

    browser.go("#/resources?path=/number").await;
    browser.shows("9223372036854775806").await;
    number.add_and_get(1).await.unwrap();
    browser.shows("9223372036854775807").await;
    atomix.delete("/number").await.unwrap();
    browser.shows("There is no resource at this path").await;
    assert_eq!(atomix.exists("/number").await.unwrap(), None);
    browser.close(&[]).await;
}
