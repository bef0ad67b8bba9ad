//! `cargo xtask layers --plant`: tests the check itself, by planting violations in an in-memory copy of the
//! workspace and confirming that each one is detected.

use cargo_metadata::{Dependency, DependencyKind, Package, PackageName, TargetKind};
use clap::ValueEnum as _;

use super::sides::SOURCES;
use super::source::{BAN_LIST, NO_STD};
use super::{Rule, Workspace};
use crate::task::{End, Result};

/// The rule, a part of the expected message, and the change that breaks the rule. A change returns `None` if
/// its place is gone.
type Plant = (Rule, &'static str, fn(&mut Workspace) -> Option<()>);

const PLANTS: &[Plant] = &[
    (Rule::Row, "atomix-misc is not", |it| rename(it, "atomix-raft", "atomix-misc")),
    (Rule::Edge, "atomix-collections -> atomix-raft", |it| {
        depend(it, "atomix-collections", "atomix-raft", &[])
    }),
    (Rule::Edge, "atomix-testkit -> atomix:", |it| depend(it, "atomix-testkit", "atomix", &[])),
    (Rule::Side, "`crate::server::registry`", |it| import(it, "client", "crate::server::registry")),
    (Rule::Side, "`crate::client::call`", |it| import(it, "server", "super::super::client::call")),
    (Rule::Side, "`crate::Registry`", |it| import(it, "client", "crate::Registry")),
    (Rule::Side, "`crate::client`", |it| import(it, "state", "crate::{wire, client}")),
    (Rule::OutsideCrate, "atomix-engine -> tracing", |it| depend(it, "atomix-engine", "tracing", &[])),
    (Rule::TokioFeature, "feature `rt`", |it| depend(it, "atomix-session", "tokio", &["sync", "rt"])),
    (Rule::IndirectTokioFeature, "feature `net`", |it| {
        it.trees.get_mut("atomix-resource").map(|tree| tree.push_str("tokio feature \"net\" (*)\n"))
    }),
    (Rule::OneBinary, "`atomixd`", |it| add_target(it, TargetKind::Bin, "atomixd")),
    (Rule::OneTest, "`more`", |it| add_target(it, TargetKind::Test, "more")),
    (Rule::Lints, "crates/client/Cargo.toml", |it| erase(it, "crates/client/Cargo.toml", "[lints]")),
    (Rule::NoStd, "crates/protocol", |it| erase(it, "crates/protocol/src/lib.rs", NO_STD)),
    (Rule::NoStd, "crates/raft", |it| erase(it, "crates/raft/src/lib.rs", NO_STD)),
    (Rule::BanList, "crates/protocol", |it| erase(it, "crates/protocol/src/lib.rs", BAN_LIST)),
    (Rule::BanList, "crates/raft", |it| erase(it, "crates/raft/src/lib.rs", BAN_LIST)),
    (Rule::BanList, "crates/session", |it| erase(it, "crates/session/src/lib.rs", BAN_LIST)),
    (Rule::BanList, "crates/engine", |it| erase(it, "crates/engine/src/lib.rs", BAN_LIST)),
    (Rule::BanList, "resource/src/server/registry/state.rs", |it| {
        erase(it, "crates/resource/src/lib.rs", BAN_LIST)
    }),
    (Rule::BanList, "latch/state.rs", |it| erase(it, "crates/coordination/src/latch/state.rs", BAN_LIST)),
    (Rule::BanList, "recovery/scan.rs", |it| erase(it, "crates/storage-file/src/recovery/mod.rs", BAN_LIST)),
    (Rule::Length, "351 lines", |it| add(it, "crates/raft/src/long.rs", "", 351)),
    (Rule::Length, "501 lines", |it| add(it, "crates/engine/src/long.rs", "", 501)),
    (Rule::Length, "after.rs has 501", |it| {
        add(it, "crates/cli/src/after.rs", "#[cfg(test)]\nmod tests;\n", 501)
    }),
    (Rule::Length, "tests/src/long.rs", |it| add(it, "tests/src/long.rs", "", 501)),
    (Rule::Unmatched, "recovery/*` matches no file", |it| remove(it, "/recovery/")),
    (Rule::Unmatched, "tests.rs` matches no file", |it| remove(it, "/tests.rs")),
    (Rule::Unmatched, "`client` may use `wire`", |it| remove(it, "resource/src/client/")),
    (Rule::Unmatched, "the row `raft`", |it| rename(it, "atomix-raft", "atomix-misc")),
    (Rule::Unmatched, "engine may use raft", |it| drop_dependency(it, "atomix-engine", "atomix-raft")),
    (Rule::Unmatched, "may use redb", |it| drop_dependency(it, "atomix-storage-redb", "redb")),
    (Rule::Unmatched, "`cargo tree`", |it| it.trees.values_mut().map(String::clear).reduce(|(), ()| ())),
];

pub(super) fn check(workspace: &Workspace) -> Result<End> {
    for rule in Rule::value_variants() {
        ensure!(PLANTS.iter().any(|(planted, ..)| planted == rule), "no violation of {rule:?} is planted");
    }
    let before = workspace.violations();
    for (rule, expected, plant) in PLANTS {
        let mut planted = workspace.clone();
        plant(&mut planted)
            .ok_or(format!("the place of the plant `{expected}` is gone; correct {}", file!()))?;
        let mut new = planted.violations().into_iter().filter(|violation| !before.contains(violation));
        let caught = new.find(|(broken, message)| broken == rule && message.contains(expected));
        let (_, message) = caught.ok_or(format!("the check has not found the plant `{expected}`"))?;
        println!("layers: caught: {message}");
    }
    println!(
        "layers: {} planted violations of {} rules, all caught",
        PLANTS.len(),
        Rule::value_variants().len()
    );
    Ok(End::Passed)
}

fn package<'a>(workspace: &'a mut Workspace, name: &str) -> Option<&'a mut Package> {
    workspace.metadata.packages.iter_mut().find(|package| package.name == name)
}

fn rename(workspace: &mut Workspace, from: &str, to: &str) -> Option<()> {
    package(workspace, from).map(|package| package.name = PackageName::new(to.into()))
}

fn depend(workspace: &mut Workspace, from: &str, to: &str, features: &[&str]) -> Option<()> {
    add_dependency(package(workspace, from)?, to, features).map(drop)
}

/// Adds a normal dependency. Its other fields come from an existing one, because it has no constructor.
pub(super) fn add_dependency<'a>(
    from: &'a mut Package,
    to: &str,
    features: &[&str],
) -> Option<&'a mut Dependency> {
    let mut new = from.dependencies.first()?.clone();
    (new.name, new.kind, new.uses_default_features) = (to.into(), DependencyKind::Normal, false);
    new.features = features.iter().map(|feature| (*feature).to_owned()).collect();
    from.dependencies.push(new);
    from.dependencies.last_mut()
}

fn add_target(workspace: &mut Workspace, kind: TargetKind, name: &str) -> Option<()> {
    let targets = &mut package(workspace, "atomix-server")?.targets;
    let mut new = targets.first()?.clone();
    (new.name, new.kind) = (name.into(), vec![kind]);
    targets.push(new);
    Some(())
}

fn drop_dependency(workspace: &mut Workspace, from: &str, to: &str) -> Option<()> {
    package(workspace, from).map(|package| package.dependencies.retain(|used| used.name != to))
}

/// Removes a text from a file.
fn erase(workspace: &mut Workspace, path: &str, text: &str) -> Option<()> {
    workspace.files.get_mut(path).map(|file| *file = file.replace(text, ""))
}

/// Adds a file with so many lines of code after its beginning.
fn add(workspace: &mut Workspace, path: &str, beginning: &str, lines: usize) -> Option<()> {
    let text = format!("{beginning}{}", "use a;\n".repeat(lines));
    workspace.files.insert(path.into(), text).is_none().then_some(())
}

/// Adds a file with an import to a folder of `resource`.
fn import(workspace: &mut Workspace, folder: &str, path: &str) -> Option<()> {
    add(workspace, &format!("{SOURCES}{folder}/planted.rs"), &format!("use {path};\n"), 0)
}

/// Removes all files whose paths contain a text.
fn remove(workspace: &mut Workspace, part: &str) -> Option<()> {
    workspace.files.extract_if(.., |path, _| path.contains(part)).last().map(drop)
}
