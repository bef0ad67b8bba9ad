//! Requests as a browser sends them for a page of another origin.

use crate::support::World;

const VALUE: &str = "/v1/values/value/v";

#[tokio::test]
async fn a_page_of_another_origin_can_do_nothing() {
    let world = World::new(1).await;
    let own = format!("http://{}", world.http.address);
    for (name, value, is_own) in [
        ("origin", "https://elsewhere.example", false),
        ("origin", "http://127.0.0.1:1", false),
        ("origin", "null", false),
        ("sec-fetch-site", "cross-site", false),
        ("sec-fetch-site", "same-site", false),
        ("referer", "https://elsewhere.example/page", false),
        ("origin", &own, true),
        ("sec-fetch-site", "same-origin", true),
    ] {
        let page = world.http.with(name, value);
        if is_own {
            page.put(VALUE, 1).await.ok();
            continue;
        }
        for method in ["GET", "PUT", "OPTIONS"] {
            let reply = page.send(method, VALUE, "1").await;
            assert_eq!(reply.problem(), (403, "foreign-origin"), "{method} with {name}: {value}");
            assert!(!reply.headers.contains_key("access-control-allow-origin"));
        }
        assert_eq!(world.http.get(VALUE).await.status, 404);
    }
}

#[tokio::test]
async fn a_name_that_was_bound_to_the_address_is_refused() {
    let world = World::with(1, |gateway| gateway.host("https://Atomix.example:443/")).await;
    for (host, is_known) in [
        ("rebound.example:8700", false),
        ("localhost.rebound.example", false),
        ("127.0.0.1.rebound.example", false),
        ("", false),
        ("localhost:8700", true),
        ("[::1]:8700", true),
        ("192.0.2.7", true),
        ("atomix.example.:8700", true),
    ] {
        // After rebinding, the browser takes the gateway for the page's own origin.
        let page = world.http.with("host", host).with("sec-fetch-site", "same-origin");
        let reply = page.put(VALUE, 1).await;
        assert_eq!(reply.status != 421, is_known, "{host}: {reply:?}");
    }
}

#[tokio::test]
async fn a_page_that_hides_its_origin_opens_no_stream() {
    let world = World::new(1).await;
    let browser = world.http.with("user-agent", "Mozilla/5.0");
    assert_eq!(browser.get("/v1/maps/events/m").await.problem(), (403, "foreign-origin"));
    let own_page = browser.with("referer", &format!("http://{}/", world.http.address));
    own_page.events("/v1/maps/events/m").await.expect("ready").await;
}
