//! Tests filters and pages, and that the URL keeps them.

use atomix::DistributedTaskQueue;
use atomix::queue::{Failure, TaskOptions};
use atomix::resource::encoding::Any;
use futures_util::future::join_all;

use super::browser::{Browser, ENTER};
use crate::support::World;

const SEARCH: &str = "input[type=search]";
const KEY_FILTER: &str = ".split > .stack input[type=search]";
const KEYS: &str = "all('td[data-label=Key]').map((cell) => cell.textContent).join(' ')";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn filters_find_keys_as_they_are_shown_and_survive_a_reload() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let map = atomix.map::<Any, u8>("/shop/map").await.unwrap();
    let texts = ["7up", "a\"b", "ab"].map(|text| Any::Text(text.into()));
    for put in join_all((0..110).map(Any::Unsigned).chain(texts).map(|key| map.put(&key, &1))).await {
        put.unwrap();
    }
    let _guard = atomix.lock("/jobs/stuck").await.unwrap().lock().await.unwrap();
    let browser = Browser::open(&http, "/#/resources?path=/shop/map").await;
    for page in ["Page 1", "Page 2"] {
        browser.shows(page).await;
        browser.choose("Next").await;
    }
    browser.type_into(SEARCH, "map").await;
    browser.reload().await;
    browser
        .until(&format!("shows('Page 3') && {KEYS}.includes('109') && $('{SEARCH}').value === 'map'"))
        .await;
    browser.run("history.back()").await;
    browser.until(&format!("shows('Page 2') && {KEYS}.includes('70')")).await;

    for (typed, keys) in
        [("7", r#"7 "7up""#), ("\"7", r#""7up""#), (r#""ab""#, r#""ab""#), (r#""a\"b""#, r#""a\"b""#)]
    {
        browser.type_into(KEY_FILTER, typed).await;
        browser.until(&format!("{KEYS} === String.raw`{keys}`")).await;
    }

    browser.type_into(".scope input", &format!("shop{ENTER}")).await;
    browser.click("nav a[href^='#/holders']").await;
    browser.until("location.hash.includes('/shop') && shows('only shows the folder /shop')").await;
    browser.go("#/holders").await;
    browser.until("shows('/jobs/stuck') && !shows('only shows')").await;
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn among_many_queues_those_in_trouble_come_first_and_the_tasks_remain_on_screen() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let open =
        async |number| atomix.get::<DistributedTaskQueue<u8>>(&format!("/q/{number:03}")).await.unwrap();
    let queues = join_all((0..120).map(open)).await;
    queues[119].submit(&1).await.unwrap();
    queues[119].take().await.unwrap().fail(Failure::permanent("no address")).await.unwrap();
    queues[118].pause().await.unwrap();
    queues[117].submit(&1).await.unwrap();
    let browser = Browser::open(&http, "/#/tasks").await;
    let listed = "all('.queues a').map((link) => link.querySelector('bdi').textContent).join()";
    browser.until(&format!("{listed}.startsWith('/q/119,/q/117,/q/118,/q/000')")).await;
    // The queue that is selected by default must be in the folder.
    for (folder, queue) in [("/q/005", "/q/005"), ("/", "/q/119")] {
        browser.go(&format!("#/tasks?folder={folder}")).await;
        browser.until(&format!("$('h2')?.textContent === '{queue}'")).await;
    }
    for (width, queue) in [(1280, "/q/090"), (400, "/q/091")] {
        browser.set_width(width).await;
        browser.click(&format!(".queues [href$='={queue}']")).await;
        let tabs = "$('.tabs')?.getBoundingClientRect()";
        let is_on_screen = format!("{tabs}.top > 0 && {tabs}.bottom < innerHeight - 100");
        browser.until(&format!("$('h2').textContent === '{queue}' && {is_on_screen}")).await;
    }
    browser.type_into(SEARCH, "paused").await;
    browser.until(&format!("{listed} === '/q/118'")).await;

    // Pretend that the task of `/q/117` has been due for two hours.
    let later = r#"const real = fetch; window.fetch = async (...request) => new Response((await (await real(...request)).text())
        .replace(/"longest_wait_ms":[1-9]\d*/, '"longest_wait_ms":7200000'))"#;
    browser.run(later).await;
    browser.type_into(SEARCH, "stuck").await;
    browser.until(&format!("{listed} === '/q/117' && shows('stuck: due for 2 h')")).await;
    browser.close(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn types_long_payloads_and_the_last_dead_task_can_be_found() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    http.put("/v1/numbers/value/a", 1).await.ok();
    http.post("/v1/rate-limiters/acquire/b?key=k&limit=1&period_ms=3600000", "").await.ok();
    let tasks: DistributedTaskQueue<String> = atomix.get("/mail").await.unwrap();
    for key in 0..27 {
        let payload = if key == 0 { "x ".repeat(15_000) + "the end" } else { String::new() };
        tasks.submit_with(&payload, TaskOptions::new().key(key.to_string())).await.unwrap();
        tasks.take().await.unwrap().fail(Failure::permanent("no address")).await.unwrap();
    }
    // This keeps the first task from being revived.
    tasks.submit_with(&String::new(), TaskOptions::new().key("0")).await.unwrap();

    let browser = Browser::open(&http, "/#/resources").await;
    for (typed, path) in [("counter", "/a"), ("Rate limiters", "/b"), ("long", "/a"), ("task queue", "/mail")]
    {
        browser.type_into(SEARCH, typed).await;
        browser
            .until(&format!("all('.row > :first-child').map((it) => it.textContent).join() === '{path}'"))
            .await;
    }

    browser.click("nav a[href='#/tasks']").await;
    browser.until("location.hash === '#/tasks?path=/mail&state=dead'").await;
    browser.choose("Next").await;
    browser.shows("Page 2").await;
    browser.choose("Revive all").await;
    browser.confirm("Revived 26 tasks.").await;
    browser.until("all('.tasks li').length === 1 && !shows('Page 2') && !shows('the end')").await;
    browser.click(".cell summary").await;
    browser.choose("Show all").await;
    browser.shows("the end").await;

    browser.choose("Discard").await;
    browser.until("$('dialog')").await;
    browser.run("history.go(-2)").await;
    browser.until("$('h1').textContent === 'Resources' && !$('dialog')").await;
    browser.close(&[]).await;
}
