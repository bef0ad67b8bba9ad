//! Tests that the gateway rejects a browser's cross-origin requests.

use crate::support::World;

const VALUE: &str = "/v1/values/value/v";

// Threat: A web page uses the HTTP API through a browser.
#[tokio::test(start_paused = true)]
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

// Threat: A web page uses the HTTP API through a browser.
#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
async fn a_page_that_hides_its_origin_opens_no_stream() {
    let world = World::new(1).await;
    let browser = world.http.with("user-agent", "Mozilla/5.0");
    assert_eq!(browser.get("/v1/maps/events/m").await.problem(), (403, "foreign-origin"));
    let own_page = browser.with("referer", &format!("http://{}/", world.http.address));
    own_page.events("/v1/maps/events/m").await.expect("ready").await;
}

#[tokio::test(start_paused = true)]
async fn the_own_page_is_known_under_each_form_of_its_host() {
    let world = World::with(1, |gateway| gateway.host("atomix.example:8080").host("other.example")).await;
    for (origin, host, is_own) in [
        ("http://atomix.example", "atomix.example", true),
        ("http://atomix.example:8700", "ATOMIX.Example:8700", true),
        ("http://atomix.example.:8700", "atomix.example.:8700", true),
        ("http://[2001:db8::7]:8700", "[2001:DB8::7]:8700", true),
        // Proxies add the default port, or drop the port.
        ("http://atomix.example", "atomix.example:80", true),
        ("https://atomix.example", "atomix.example:443", true),
        ("http://atomix.example:8080", "atomix.example", true),
        ("http://atomix.example:8081", "atomix.example", false),
        ("http://atomix.example:8080", "atomix.example:8700", false),
        ("http://atomix.example:8080", "other.example", false),
        ("http://atomix.example", "atomix.example:8700", false),
        ("http://sub.atomix.example", "atomix.example", false),
        ("http://[2001:db8::8]:8700", "[2001:db8::7]:8700", false),
        ("null", "atomix.example", false),
    ] {
        let browser = world.http.with("user-agent", "Mozilla/5.0").with("host", host);
        let page = browser.with("x-requested-with", "a page");
        page.events("/v1/maps/events/m").await.expect("ready").await;
        let app = browser.with("x-requested-with", "com.example.app");
        assert_eq!(app.get("/v1/maps/events/m").await.problem(), (403, "foreign-origin"));
        let reply = page.with("origin", origin).put(VALUE, 1).await;
        if is_own {
            reply.ok();
            continue;
        }
        assert_eq!(reply.problem(), (403, "foreign-origin"), "{origin} at {host}");
        let detail = reply.json["detail"].as_str().unwrap();
        assert!(detail.contains(origin) && detail.contains(host), "{detail}");
    }
}
