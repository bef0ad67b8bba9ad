//! Tests how an import raises the numbers of a cluster that is far behind the exported one.

use atomix::permissions::Rule;
use atomix::{Cluster, Right, new_token};
use clap::Parser;

use super::*;

/// A number far above the one at which a cluster starts in virtual time.
const FAR: u64 = 100_000_000_000;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: Import,
}

/// Imports a folder that had a lock, from a cluster at the number `index`.
async fn import_from(atomix: &Atomix, index: u64, options: &[&str]) -> Result {
    let lines = format!(
        r#"{{"type":"export","format":1,"path":"/shop","cluster":"c","index":{index}}}
        {{"type":"skipped","path":"/shop/lock","kind":"std/lock"}}
        {{"type":"long","path":"/shop/count","value":1}}
        {{"type":"end"}}"#
    );
    let Line { args } = Line::parse_from(["import", "-", "--cluster", "unused:1"].iter().chain(options));
    import(atomix, &args, &Input::read(lines.as_bytes(), "the input", None)?).await
}

async fn token(atomix: &Atomix) -> u64 {
    let guard = atomix.lock("/shop/other").await.unwrap().lock().await.unwrap();
    guard.token().into()
}

#[tokio::test(start_paused = true)]
async fn l33_an_import_skips_ahead_while_clients_keep_working() {
    let cluster = Cluster::dev(3).await.unwrap();
    let (atomix, other) = (cluster.client().await.unwrap(), cluster.client().await.unwrap());
    let held = other.lock("/held").await.unwrap().lock().await.unwrap();
    let map = other.map::<u32, u32>("/map").await.unwrap();
    let mut changes = map.watch().await.unwrap();
    let start = token(&atomix).await;
    import_from(&atomix, FAR, &["--dry-run"]).await.unwrap();
    assert!(token(&atomix).await < start + 1_000);
    for index in [FAR, FAR, 2 * FAR] {
        import_from(&atomix, index, &[]).await.unwrap();
        assert!((index..index + 1_000).contains(&token(&other).await));
        map.put(&1, &2).await.unwrap();
        changes.next().await.unwrap();
        assert_eq!(map.remove(&1).await.unwrap(), Some(2));
        changes.next().await.unwrap();
    }
    assert!(other.ids("/ids").await.unwrap().next_id().await.unwrap() > (2 * FAR) << 12);
    held.unlock().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn l33_only_an_administrator_skips_and_only_within_53_bits() {
    let cluster = Cluster::dev(1).await.unwrap();
    let atomix = cluster.client().await.unwrap();
    let (permissions, secret) = (atomix.permissions().await.unwrap(), new_token().unwrap());
    permissions.add_token("shop", &secret).await.unwrap();
    let rules = [Rule::new("anonymous", Right::Manage, "/"), Rule::new("shop", Right::Manage, "/shop")];
    permissions.add_all(rules.to_vec()).await.unwrap();
    let tenant = cluster.client_builder().token(secret).connect(cluster.addresses()).await.unwrap();
    let start = token(&atomix).await;
    for (client, index, remedy) in
        [(&tenant, FAR, "`manage` permission at /"), (&atomix, 1 << 41, "atomix restore")]
    {
        let message = import_from(client, index, &[]).await.unwrap_err().message;
        assert!(message.contains(remedy) && message.contains("nothing was imported"), "{message}");
    }
    assert!(!atomix.skip_past(atomix::Index(1 << 41)).await.unwrap());
    assert!(token(&atomix).await < start + 1_000);
    import_from(&tenant, start + 12_000, &[]).await.unwrap();
    assert!(token(&atomix).await > start + 12_000);
}
