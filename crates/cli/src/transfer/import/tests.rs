//! Tests how an import raises the numbers of a cluster that is far behind the exported one.

use atomix::permissions::Rule;
use atomix::resource::{Feature, Registry};
use atomix::{Cluster, Right, new_token};
use clap::Parser;

use super::*;

/// A number far above the one at which a cluster starts in virtual time.
const FAR: u64 = 100_000_000_000;

/// The number of a cluster that was restored in 2026.
const RESTORED: u64 = 220_000_000_000_000;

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
async fn l33_only_an_administrator_skips_and_only_as_far_as_a_restore() {
    let cluster = Cluster::dev(1).await.unwrap();
    let atomix = cluster.client().await.unwrap();
    let (permissions, secret) = (atomix.permissions().await.unwrap(), new_token().unwrap());
    permissions.add_token("shop", &secret).await.unwrap();
    let rules = [Rule::new("anonymous", Right::Manage, "/"), Rule::new("shop", Right::Manage, "/shop")];
    permissions.add_all(rules.to_vec()).await.unwrap();
    let tenant = cluster.client_builder().token(secret).connect(cluster.addresses()).await.unwrap();
    let start = token(&atomix).await;
    for (client, index, remedy) in
        [(&tenant, FAR, "`manage` permission at /"), (&atomix, 1 << 52, "too high for any cluster")]
    {
        let message = import_from(client, index, &[]).await.unwrap_err().message;
        assert!(message.contains(remedy) && message.contains("nothing was imported"), "{message}");
    }
    assert!(!atomix.skip_past(atomix::Index(1 << 52)).await.unwrap());
    assert!(token(&atomix).await < start + 1_000);
    import_from(&tenant, start + 12_000, &[]).await.unwrap();
    assert!(token(&atomix).await > start + 12_000);
}

#[tokio::test(start_paused = true)]
async fn l33_an_import_enlarges_the_ids_of_other_applications_only_on_request() {
    for (other, options) in [("/shop/stock", &[][..]), ("/blog/posts", &["--allow-large-ids"])] {
        let cluster = Cluster::dev(3).await.unwrap();
        let atomix = cluster.client().await.unwrap();
        atomix.long(other).await.unwrap().set(1).await.unwrap();
        if !options.is_empty() {
            let message = import_from(&atomix, RESTORED, &[]).await.unwrap_err().message;
            assert!(
                [other, options[0], "nothing was imported"].iter().all(|it| message.contains(it)),
                "{message}"
            );
            assert!(token(&atomix).await < FAR);
        }
        import_from(&atomix, RESTORED, options).await.unwrap();
        assert!(token(&atomix).await > RESTORED);
        // The IDs are already large, so another skip harms nobody.
        let atomix = cluster.client().await.unwrap();
        atomix.long("/later").await.unwrap().set(1).await.unwrap();
        import_from(&atomix, RESTORED + FAR, &[]).await.unwrap();
        assert!(atomix.ids("/ids").await.unwrap().next_id().await.unwrap() > (RESTORED + FAR) << 12);
    }
}

#[tokio::test(start_paused = true)]
async fn l33_a_far_skip_waits_for_the_upgrade() {
    let older = |registry: Registry| registry.as_of(Feature::FarSkips.name(), 0);
    let cluster = Cluster::dev(1).registry(older).await.unwrap();
    let atomix = cluster.client().await.unwrap();
    let message = import_from(&atomix, RESTORED, &[]).await.unwrap_err().message;
    assert!(message.contains("version 0.3.0") && message.contains("nothing was imported"), "{message}");
    import_from(&atomix, FAR, &[]).await.unwrap();
    assert!((FAR..2 * FAR).contains(&token(&atomix).await));
}
