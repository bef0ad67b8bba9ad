//! `cargo xtask layers`: enforces the boundaries between the crates.
//!
//! [`TABLE`] lists what each crate may depend on. The task checks:
//!
//! - The normal and build dependencies between our crates.
//! - The third-party crates and tokio features used by crates that must remain free of I/O or small.
//! - That the deterministic cores enable Clippy's ban on I/O, clocks and threads, and `no_std` where
//!   required.
//! - That the product has only one binary, and each crate at most one integration test binary.
//! - That crates inherit the workspace's lints, and that source files stay within the length limits.
//! - The imports between the directories of the `resource` crate.
//!
//! Function length and uses of `unwrap` are left to Clippy.
//!
//! A rule or an allowed dependency that matches nothing is also a violation. Otherwise, a rename could
//! silently disable a check.

mod edges;
mod plants;
mod sides;
pub(crate) mod source;

use std::collections::BTreeMap;

use cargo_metadata::Metadata;

use crate::command::{cargo, output, words};
use crate::metadata::workspace;
use crate::task::{End, Result};
use Ours::{AllBut, Only};
use Outside::{Any, Full, Small};

/// Crates of the workspace that a crate may use, other than for its tests.
#[derive(Clone, Copy, Debug)]
enum Ours {
    Only(&'static str),
    AllBut(&'static str),
}

/// Outside crates that a crate may use.
#[derive(Clone, Copy, Debug)]
enum Outside {
    /// These; of tokio at most the feature `sync`.
    Small(&'static str),
    /// These, with all features.
    Full(&'static str),
    /// All: no library of users links the crate.
    Any,
}

const SESSION: &str = "async-trait bytes imbl postcard rand serde thiserror tokio";
const RESOURCE: &str = "bytes corosensei crc32c futures-core futures-lite futures-util imbl metrics pin-project-lite postcard rand serde sha2 thiserror tokio";
const FAMILY: &str = "futures-core imbl parking_lot postcard serde thiserror tokio";
const COLLECTIONS: &str = "bytes croner futures-core futures-util imbl jiff metrics pin-project-lite postcard serde sha2 thiserror tokio tracing";
const DRIVER: &str = "async-trait bytes bytesize crc32c crossbeam-channel metrics parking_lot rustix serde thiserror tokio tracing";
const TLS: &str =
    "async-trait bytes encoding_rs metrics parking_lot rcgen rustls thiserror time tokio tracing x509-parser";
const HTTP: &str = "axum base64 bytes futures-util hyper hyper-util jiff metrics parking_lot percent-encoding rustix serde serde_json socket2 strsim thiserror tokio tokio-rustls tower-service tracing utoipa utoipa-axum";
const ETCD: &str = "axum base64 bytes futures-util http-body http-body-util metrics parking_lot prost serde serde_json thiserror tokio tonic tonic-prost tracing";
const SERVICE: &str = "axum bytesize clap encoding_rs metrics-exporter-prometheus strsim thiserror tokio toml tower-service tracing";
const TASKS: &str =
    "atomix cli etcd harness protocol server shared-features storage storage-file testkit transport xtask";

/// The crate table, bottom up. Rows may share a list of outside crates. Blanks separate names. Names of our
/// crates lack the prefix `atomix-`.
const TABLE: &[(&str, Ours, Outside)] = &[
    ("protocol", Only(""), Small("bytes postcard serde thiserror")),
    ("macros", Only(""), Small("proc-macro-crate proc-macro2 quote syn")),
    ("transport", Only(""), Full("async-trait bytes thiserror tokio")),
    ("raft", Only("protocol"), Small("bytes rand smallvec thiserror")),
    ("session", Only("protocol"), Small(SESSION)),
    ("storage", Only("protocol"), Small("bytes crc32c parking_lot thiserror")),
    ("transport-tcp", Only("transport"), Full(DRIVER)),
    ("transport-tls", Only("host protocol transport"), Full(TLS)),
    ("engine", Only("protocol raft session"), Small("bytes rand thiserror")),
    ("storage-file", Only("protocol storage"), Full(DRIVER)),
    ("storage-redb", Only("protocol storage"), Full("bytes crc32c parking_lot redb rustix serde")),
    ("host", Only("protocol"), Full("crc32c rand rustix tokio")),
    ("client", Only("host protocol session transport"), Full(DRIVER)),
    ("resource", Only("macros protocol session"), Small(RESOURCE)),
    ("server", Only("engine host protocol session storage transport"), Full(DRIVER)),
    // Handles and state machines of resources need no runtime and no I/O. Their `state.rs` decides.
    ("variables", Only("resource"), Small(FAMILY)),
    // Only `run_spawned` of a worker starts tasks.
    ("collections", Only("resource"), Full(COLLECTIONS)),
    // A guard asks tokio which task uses it, and logs why a request waits. Only `run_spawned` starts tasks.
    (
        "coordination",
        Only("host resource"),
        Full(
            "futures-core futures-lite futures-util http imbl metrics parking_lot postcard serde sha2 thiserror tokio tower-layer tower-service tracing",
        ),
    ),
    // The bus runs a task that moves frames.
    ("messaging", Only("host resource transport"), Full(FAMILY)),
    (
        "atomix",
        AllBut("cli etcd http service shared-features sim storage-redb testkit tests xtask"),
        Full(DRIVER),
    ),
    ("http", Only("atomix"), Full(HTTP)),
    ("etcd", Only("atomix http"), Full(ETCD)),
    ("service", Only("atomix http transport-tcp"), Full(SERVICE)),
    ("cli", Only("atomix etcd http service"), Any),
    ("testkit", AllBut("atomix cli etcd http service shared-features sim tests xtask"), Any),
    ("sim", Only("atomix storage-file transport"), Any),
    ("shared-features", Only("atomix cli macros sim testkit"), Any),
    ("xtask", Only("harness"), Any),
    ("product-tasks", Only(TASKS), Any),
    ("harness", Only("atomix cli"), Any),
    ("instructions", Only("atomix harness"), Any),
    (
        "bench",
        Only(
            "atomix cli client etcd harness protocol session storage storage-file test-histories transport transport-tcp",
        ),
        Any,
    ),
    (
        "fuzz-targets",
        Only("atomix collections coordination messaging protocol session test-histories testkit variables"),
        Any,
    ),
    // End-to-end tests and examples may use everything, as users do. So the other crates below `tests` need
    // no rows.
    ("tests", AllBut(""), Any),
    // This one has a row only because the benchmarks and the fuzzer use it.
    ("test-histories", AllBut(""), Any),
];

/// Returns the name of a package in the table.
fn short(package: &str) -> &str {
    package.strip_prefix("atomix-").unwrap_or(package)
}

/// Returns the crates that a package may use.
fn row_of(package: &str) -> Option<(Ours, Outside)> {
    TABLE.iter().find(|(name, ..)| *name == short(package)).map(|(_, ours, outside)| (*ours, *outside))
}

/// What a violation breaks. `--plant` plants a violation of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Rule {
    /// Each crate has a row in the table.
    Row,
    Edge,
    /// In `resource`, the code of clients and that of servers don't import each other.
    Side,
    OutsideCrate,
    /// A small crate asks for no feature of tokio but `sync`.
    TokioFeature,
    /// Nor does it get one through its dependencies.
    IndirectTokioFeature,
    OneBinary,
    /// A crate has at most one binary of integration tests.
    OneTest,
    Lints,
    NoStd,
    BanList,
    Length,
    /// Each rule and each permission matches something.
    Unmatched,
}

/// A broken rule, and its message.
type Violation = (Rule, String);

/// All that the rules look at. They read nothing else, so a violation can be planted in memory.
#[derive(Clone)]
struct Workspace {
    metadata: Metadata,
    /// Manifests and sources of the members, by their paths below the root.
    files: BTreeMap<String, String>,
    /// Output of `cargo tree` for each small crate that may use tokio, if cargo builds that crate alone.
    trees: BTreeMap<String, String>,
}

impl Workspace {
    fn load() -> Result<Self> {
        let metadata = workspace()?;
        let mut trees = BTreeMap::new();
        let is_small = |name: &&str| matches!(row_of(name), Some((_, Small(list))) if list.contains("tokio"));
        for name in metadata.packages.iter().map(|package| package.name.as_str()).filter(is_small) {
            let mut tree = cargo(&words("tree --locked --prefix none --edges normal,features --package"));
            trees.insert(name.into(), output(tree.arg(name).current_dir(&metadata.workspace_root))?);
        }
        Ok(Workspace { files: source::read(&metadata)?, metadata, trees })
    }

    fn violations(&self) -> Vec<Violation> {
        let metadata = &self.metadata;
        [
            edges::check(metadata),
            edges::unmatched(metadata),
            edges::tokio(&self.trees),
            source::check(self),
            sides::check(self),
        ]
        .concat()
    }
}

/// Checks the workspace. `plant` instead adds violations, and checks that each is found.
pub(crate) fn run(plant: bool) -> Result<End> {
    let workspace = Workspace::load()?;
    if plant {
        return plants::check(&workspace);
    }
    let crates = workspace.metadata.packages.len();
    let edges = edges::count(&workspace.metadata);
    println!("layers: {crates} crates, {edges} edges between them, {} files", workspace.files.len());
    for (below, lines, path) in source::longest(&workspace) {
        println!("layers: longest file in {below}: {lines} lines without its tests, {path}");
    }
    let violations = workspace.violations();
    violations.iter().for_each(|(_, message)| println!("layers: VIOLATION {message}"));
    println!("layers: {} violations", violations.len());
    Ok(violations.is_empty().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_in_the_table_is_a_row_of_it() {
        for name in TABLE.iter().flat_map(|(_, Only(names) | AllBut(names), _)| words(names)) {
            assert!(row_of(name).is_some(), "{name}");
        }
    }
}
