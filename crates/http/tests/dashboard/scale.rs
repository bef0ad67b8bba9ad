//! Tests the resource tree with thousands of resources.

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::browser::{Browser, END, ENTER};
use crate::support::World;

/// Jumps through the whole list, and returns the times until each frame is drawn, and the most elements.
const SCROLL: &str = "const tree = $('.tree'); const times = []; let most = 0; \
    for (let step = 1; step <= 100; step++) { \
        const begun = performance.now(); \
        tree.scrollTop = (tree.scrollHeight * step) / 100; \
        await frame(); \
        times.push(Math.round(performance.now() - begun)); \
        most = Math.max(most, all('*').length); \
    } \
    times.sort((a, b) => a - b); \
    return { median: times[50], p95: times[94], longest: times[99], most };";
/// Types a filter, and returns the time until the frame after each letter.
const FILTER: &str = "const field = $('input[type=search]'); const times = []; \
    for (const letter of 'R-004321') { \
        const begun = performance.now(); \
        field.value += letter; \
        field.dispatchEvent(new Event('input')); \
        await frame(); \
        times.push(Math.round(performance.now() - begun)); \
    } \
    return times;";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn thousands_of_resources_in_one_folder_need_few_elements() {
    let resources = test_sizes::count(100_000);
    let last = format!("r-{:06}", resources - 1);
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let begun = Instant::now();
    let create = async |number: usize| {
        atomix.long(&format!("/all/r-{number:06}")).await.unwrap().set(number as i64 + 1).await.unwrap();
    };
    stream::iter(0..resources).for_each_concurrent(500, create).await;
    println!("{resources} resources are created in {:.1?}", begun.elapsed());

    // Not earlier, because on a busy machine, those writes can make a request for the status time out.
    let browser = Browser::open(&http, "/#/sessions").await;
    let begun = Instant::now();
    browser.go("#/resources").await;
    browser.until(&format!("shows('{},000 resources') && shows('updated')", resources / 1_000)).await;
    println!("the page has listed them in {:.1?}", begun.elapsed());
    browser.tab_to(".tree").await;
    browser.press(ENTER).await;
    browser.shows("r-000000").await;
    let scrolled = browser.run(SCROLL).await;
    println!("milliseconds for each frame of 100 jumps, and most elements: {scrolled}");
    assert!(scrolled["most"].as_u64().unwrap() < 500, "{scrolled}");
    browser.shows(&last).await;

    browser.run("$('.tree').scrollTop = 0").await;
    browser.press(&format!("{END}{ENTER}")).await;
    browser
        .until(&format!(
            "$('pre')?.textContent === '{resources}' && $('.row.cursor')?.textContent.includes('{last}')"
        ))
        .await;
    println!("milliseconds for each letter of a filter: {}", browser.run(FILTER).await);
    browser.until("all('.row').length === 1 && $('.row').textContent.includes('/all/r-004321')").await;
    browser.close(&[]).await;
}
