//! Checks that the embedding guide recommends the versions of the metrics crates that Atomix uses. An
//! application with other versions would silently export none of Atomix's metrics.

const GUIDE: &str = include_str!("../../../docs/guide/embedding.md");
const MANIFEST: &str = include_str!("../../../Cargo.toml");

fn version<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = ")?.split('"').nth(1))
}

#[test]
fn the_guide_recommends_the_versions_that_atomix_uses() {
    for name in ["metrics", "metrics-exporter-prometheus"] {
        assert_eq!(version(GUIDE, name).unwrap(), version(MANIFEST, name).unwrap(), "{name}");
    }
}
