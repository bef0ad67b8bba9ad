//! Tests how the dashboard's files are served, and how its pages behave in a browser.

mod actions;
mod browser;
mod content;
mod editing;
mod failover;
mod finding;
mod host_names;
mod interruptions;
mod journals;
mod layout;
mod outages;
mod scale;
mod shapes;
mod signing_in;
mod steps;
mod tasks;
mod viewing;

use std::path::Path;

use axum::Router;

use crate::support::{World, serve};

fn names_below(folder: &Path, prefix: &str) -> Vec<String> {
    let names = std::fs::read_dir(folder).unwrap().map(Result::unwrap).flat_map(|entry| {
        let name = format!("{prefix}/{}", entry.file_name().display());
        if entry.path().is_dir() { names_below(&entry.path(), &name) } else { vec![name] }
    });
    names.collect()
}

#[tokio::test(start_paused = true)]
async fn each_file_is_served_with_its_policy_and_revalidated() {
    let World { http, gateway, cluster: _cluster, .. } = World::new(1).await;
    let mut paths = names_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboard/src"), "/dashboard");
    paths.retain(|path| !path.ends_with(".d.ts") && !path.ends_with(".html"));
    for path in paths.iter().map(String::as_str).chain(["/"]) {
        let reply = http.get(path).await;
        assert_eq!(reply.status, 200, "{path}: list it in src/dashboard/mod.rs");
        let policy = reply.header("content-security-policy");
        assert!(policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"), "{policy}");
        assert_eq!(
            (reply.header("cache-control"), reply.header("x-content-type-options")),
            ("no-cache", "nosniff")
        );
        assert_eq!(http.with("if-none-match", reply.header("etag")).get(path).await.status, 304);
        assert_eq!(http.with("if-none-match", "\"of another version\"").get(path).await.status, 200);
    }

    let nested = serve(Router::new().nest_service("/a/{tenant}", gateway.router())).await;
    for (path, script) in [
        ("/a/b", "\"./b/dashboard/main.js\""),
        ("/a/b/", "\"dashboard/main.js\""),
        ("/a/b&'c", "\"./b%26%27c/dashboard/main.js\""),
    ] {
        assert!(nested.get(path).await.ok().as_str().unwrap().contains(script), "{path}");
    }
}
