//! Tests that typed applications can still read data after someone has changed it in the dashboard.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::browser::{Browser, ENTER};
use crate::support::World;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Product {
    name: String,
    stock: u32,
    weight: f32,
    discount: Option<u8>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_typed_application_reads_a_map_that_the_dashboard_has_added_to_and_edited() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let product =
        |name: &str, stock, weight, discount| Product { name: name.into(), stock, weight, discount };
    let map = atomix.map::<u64, Product>("/products").await.unwrap();
    map.put(&1, &product("tea", 3, 0.5, Some(10))).await.unwrap();
    let stored = async || map.range(..).all().await.unwrap();

    // The filter hides every entry that could show the map's types.
    let browser = Browser::open(&http, "/#/resources?path=/products&key=2").await;
    browser.shows("No keys match the filter.").await;
    browser.choose("Add entry").await;
    browser.until("document.activeElement.ariaLabel === 'Key'").await;
    browser.press(&format!("2{ENTER}")).await;
    browser.shows("The value isn't valid JSON").await;
    browser.fill("Value", r#"{"name": "jam", "stock": "7", "weight": 2, "discount": 5}"#).await;
    browser.confirm(r#"The field "stock" is a string instead of an integer."#).await;
    browser.fill("Value", r#"{"name": "jam", "stock": 7, "weight": 2, "discount": 5}"#).await;
    browser.confirm("Entry added.").await;

    browser.go("#/resources?path=/products").await;
    browser.click("[aria-label='Edit entry 1']").await;
    for (typed, question) in [
        (r#"{"name": "tea", "stock": null, "weight": 0.5, "discount": 10}"#, "is null instead of an integer"),
        (r#"{"nmae": "tea", "stock": 3, "weight": 0.5, "discount": 10}"#, r#""name" is missing"#),
    ] {
        browser.fill("Value", typed).await;
        // Saving a second time doesn't answer the question.
        browser.confirm(question).await;
        browser.confirm(question).await;
    }
    // An answer doesn't apply to text that was typed after the question.
    browser.fill("Value", r#"{"name": "tea", "stock": 4, "weight": 1, "discount": null}"#).await;
    browser.click(".doubts button").await;
    browser.shows(r#"The field "discount" is null"#).await;
    assert_eq!(stored().await[0], (1, product("tea", 3, 0.5, Some(10))));
    browser.click(".doubts button").await;
    browser.shows("Entry saved.").await;
    assert_eq!(stored().await, [(1, product("tea", 4, 1.0, None)), (2, product("jam", 7, 2.0, Some(5)))]);

    for (examples, typed, expected) in DIFFERENCES {
        let find = format!(
            "const {{ shapeDifferences }} = await import('/dashboard/data/shape.js'); \
             return shapeDifferences({}, {}, 'it').map(({{ text }}) => text).join('; ')",
            json!(typed),
            json!(examples)
        );
        assert_eq!(browser.run(&find).await, expected, "{typed}");
    }
    browser.close(&[]).await;
}

/// Stored values, a new value, and what the dashboard asks about it.
const DIFFERENCES: [(&[&str], &str, &str); 12] = [
    (&[], "null", ""),
    (&["1"], "null", "it is null instead of an integer"),
    (&["null"], "1", "it is an integer instead of null"),
    (&["1", "null"], "null", ""),
    (&["1"], "2.0", "it is a decimal number instead of an integer"),
    (&["2.0"], "-3", ""),
    (&["1"], "-1", "it is negative, which an unsigned integer can't be"),
    (&[r#"{"a":1,"b":1}"#, r#"{"a":1}"#], r#"{"a":2}"#, ""),
    (
        &[r#"[{"a":1}]"#],
        r#"[{"a":1},{"toString":1}]"#,
        r#"the field "a" is missing; the field "toString" is new"#,
    ),
    (&["[1,2]"], "[3]", ""),
    (&[r#"[1,"a"]"#], "[1]", "it has a length of 1 instead of 2"),
    (&[r#"[1,"a"]"#], r#"["b","a"]"#, "element 1 of it is a string instead of an integer"),
];
