//! Tests adding and editing data in the dashboard.

use atomix::resource::encoding::Any;

use super::browser::{Browser, ENTER, ESCAPE};
use crate::support::World;

/// Saves the open dialog, and waits for it to close.
async fn save(browser: &Browser) {
    browser.click("dialog .tools button:last-child").await;
    browser.until("!$('dialog')").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn an_entry_is_edited_and_deleted_only_in_the_version_that_was_shown() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let entry = "/v1/maps/entry/prices?key=7&json_key=true";
    http.put(&format!("{entry}&ttl_ms=600000"), 30).await.ok();
    let browser = Browser::open(&http, "/#/resources?path=/prices").await;
    browser.click("[aria-label='Show TTL of entry 7']").await;
    browser.until(r#"$("td[data-label=TTL]").textContent.includes(' min ')"#).await;
    browser.click("[aria-label='Edit entry 7']").await;
    browser.click("dialog textarea").await;
    browser.press("5").await;
    browser.click("dialog .tools button:last-child").await;
    browser.until("shows('Entry saved.') && shows('305') && !$('dialog')").await;
    assert_eq!(http.get(entry).await.ok(), 305);
    assert!(http.get("/v1/maps/ttl/prices?key=7&json_key=true").await.ok()["ttl_ms"].is_u64());

    browser.click("[aria-label='Delete entry 7']").await;
    browser.shows("Delete this entry?").await;
    http.put(entry, 41).await.ok();
    browser.click("dialog .tools button:last-child").await;
    browser.shows("client updated or removed the entry").await;
    browser.press(ESCAPE).await;
    browser.until("!$('dialog') && all('td').some((cell) => cell.textContent === '41')").await;
    browser.click("[aria-label='Delete entry 7']").await;
    browser.click("dialog .tools button:last-child").await;
    browser.shows("The map is empty.").await;
    browser.close(&[412]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn saving_an_entry_keeps_its_type_unless_the_user_allows_a_change() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let map = atomix.map::<u8, Any>("/m").await.unwrap();
    let text = |text: &str| Any::Text(text.into());
    // Each row has the stored value, what the user types, and the expected result.
    let cases = [
        (Any::Bytes(vec![0xfc].into()), Some("[1, 2]"), Any::Bytes(vec![1, 2].into())),
        (Any::F64(f64::INFINITY), None, Any::F64(f64::INFINITY)),
        (
            Any::List(vec![Any::Null, Any::Bytes(vec![1].into())]),
            Some("[[1, 2]]"),
            Any::List(vec![Any::Bytes(vec![1, 2].into())]),
        ),
        (Any::F32(0.5), Some("2"), Any::F32(2.0)),
        (text("8080"), Some("9090"), text("9090")),
        (text("a\r\nb"), Some("a\n\t\"c\"\n"), text("a\r\n\t\"c\"\r\n")),
        (text("a\r\nb\nc\r"), None, text("a\r\nb\nc\r")),
        (Any::Unsigned(u128::MAX), None, Any::Unsigned(u128::MAX)),
    ];
    for (key, (stored, ..)) in (0..).zip(&cases) {
        map.put(&key, stored).await.unwrap();
    }
    map.put(&9, &Any::Unsigned(1)).await.unwrap();
    let browser = Browser::open(&http, "/#/resources?path=/m").await;
    for (key, (_, typed, expected)) in (0..).zip(cases) {
        browser.click(&format!("[aria-label='Edit entry {key}']")).await;
        if let Some(typed) = typed {
            browser.fill("Value", typed).await;
        }
        save(&browser).await;
        assert_eq!(map.get(&key).await.unwrap(), Some(expected));
    }

    browser.click("[aria-label='Edit entry 9']").await;
    browser.fill("Value", "one").await;
    browser.confirm("isn't valid JSON").await;
    browser.fill("Value", "true").await;
    browser.confirm("must be an integer").await;
    browser.click("dialog [type=checkbox]").await;
    save(&browser).await;
    assert_eq!(map.get(&9).await.unwrap(), Some(Any::Bool(true)));
    browser.close(&[409]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_new_entry_follows_the_formats_of_the_map_and_replaces_nothing() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let map = atomix.map::<u8, String>("/m").await.unwrap();
    map.put(&1, "first").await.unwrap();
    let browser = Browser::open(&http, "/#/resources?path=/m").await;
    browser.shows("first").await;
    browser.choose("Add entry").await;
    // The key has the focus, and Enter adds no line break to it.
    browser.until("document.activeElement.ariaLabel === 'Key'").await;
    browser.press(&format!("1{ENTER}")).await;
    assert_eq!(browser.run("return document.activeElement.value").await, "1");
    browser.fill("Value", "two\nlines").await;
    browser.confirm("The map already has this key.").await;
    browser.fill("Key", "2").await;
    browser.click("dialog label input").await;
    browser.press("600").await;
    browser.confirm("Entry added.").await;
    assert_eq!(map.get(&1).await.unwrap().unwrap(), "first");
    assert_eq!(map.get(&2).await.unwrap().unwrap(), "two\nlines");
    assert!(map.ttl(&2).await.unwrap().remaining().is_some_and(|left| left.as_secs() > 60));
    browser.close(&[412]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn values_and_counters_are_edited_unless_another_client_wrote_first() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let value = atomix.value::<String>("/value").await.unwrap();
    let counter = atomix.long("/counter").await.unwrap();
    counter.set(i64::MAX).await.unwrap();
    let browser = Browser::open(&http, "/#/resources?path=/value").await;
    browser.choose("Set value").await;
    browser.fill("Value", "one\ntwo").await;
    save(&browser).await;
    browser.until(r"$('pre')?.textContent === 'one\ntwo'").await;

    browser.choose("Edit").await;
    browser.fill("Value", "lost").await;
    http.put("/v1/values/value/value?ttl_ms=600000", "\"faster\"").await.ok();
    browser.confirm("another client updated").await;
    browser.press(ESCAPE).await;
    browser.choose("Edit").await;
    browser.fill("Value", "7").await;
    save(&browser).await;
    assert_eq!(value.get().await.unwrap().unwrap(), "7");
    assert!(value.ttl().await.unwrap().remaining().is_some());

    browser.go("#/resources?path=/counter").await;
    browser.click("[aria-label='Edit counter']").await;
    browser.fill("Value", "-9007199254740993").await;
    save(&browser).await;
    assert_eq!(counter.get().await.unwrap(), -9_007_199_254_740_993);
    browser.close(&[412]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn an_entry_whose_key_is_bytes_is_edited_in_place() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let map = atomix.map::<Any, u8>("/m").await.unwrap();
    let key = Any::Bytes(vec![0xfc].into());
    map.put(&key, &1).await.unwrap();
    let browser = Browser::open(&http, "/#/resources?path=/m").await;
    browser.click("[aria-label='Edit entry [252]']").await;
    browser.fill("Value", "2").await;
    save(&browser).await;
    assert_eq!(map.get(&key).await.unwrap(), Some(2));

    browser.click("[aria-label='Edit entry [252]']").await;
    map.remove(&key).await.unwrap();
    browser.confirm("another client updated or removed the entry").await;
    assert_eq!(map.get(&key).await.unwrap(), None);
    browser.close(&[412]).await;
}
