//! Lists the public items of each crate. Rustdoc describes the items in JSON, which the `public-items` binary
//! then reads.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use cargo_metadata::Package;

use crate::command::{cargo, output, pass, words};
use crate::metadata::{folder, workspace};
use crate::task::Result;

/// The version of rustdoc's JSON, which is unstable. Raise it together with the crate `public-api`.
const FORMAT: u64 = 57;
/// A toolchain that writes this version.
pub(super) const TOOLCHAIN: &str = "Rust 1.95";

const INTERNAL_CRATE: &str = "atomix-engine";
const INTERNAL_MODULE: &str = "atomix_testkit::sim::";

const FLAGS: &str = "-Z unstable-options --output-format json -D warnings";

/// Stands in for rustdoc. Only rustdoc may see `RUSTC_BOOTSTRAP`: the build script of `proc-macro2` watches it,
/// so cargo would compile nearly everything again.
const RUSTDOC: &str = "#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc \"$@\"\n";

/// Returns whether rustdoc writes the known format, by documenting an empty crate.
pub(super) fn can_read_rustdoc() -> Result<bool> {
    let mut rustdoc = Command::new("rustdoc");
    rustdoc.env("RUSTC_BOOTSTRAP", "1").args(words(FLAGS)).args(["-o", "-", "-"]);
    let json: serde_json::Value = serde_json::from_str(&output(&mut rustdoc)?)?;
    Ok(json["format_version"] == FORMAT)
}

/// Returns the listing of each public crate, keyed by the name of its file. You must call [`document`] first.
pub(super) fn list() -> Result<BTreeMap<String, String>> {
    let metadata = workspace()?;
    let crates = metadata.workspace_root.join("crates");
    let is_public =
        |package: &&Package| folder(package).starts_with(&crates) && package.name != INTERNAL_CRATE;
    let target = metadata.target_directory.as_std_path();

    pass(&mut cargo(&words(
        "build --quiet --locked --package xtask --features public-api --bin public-items",
    )))?;
    let mut files = BTreeMap::new();
    for package in metadata.packages.iter().filter(is_public) {
        let name = package.name.replace('-', "_");
        let json = target.join(format!("doc/{name}.json"));
        let items = output(Command::new(target.join("debug/public-items")).arg(json))?;
        files.insert(format!("{}.txt", package.name), compact(&name, &items));
    }
    Ok(files)
}

/// Writes the JSON of all packages into `target/doc`, with all features of the product's crates. Cargo removes
/// their HTML.
pub(super) fn document() -> Result<()> {
    let metadata = workspace()?;
    fs::create_dir_all(&metadata.target_directory)?;
    let rustdoc = metadata.target_directory.join("rustdoc-json");
    fs::write(&rustdoc, RUSTDOC)?;
    fs::set_permissions(&rustdoc, fs::Permissions::from_mode(0o755))?;

    // With the selection of CI's step `clippy`, cargo reuses the crates that it has checked there.
    let mut call = cargo(&["doc", "--no-deps"]);
    call.args(words(crate::ci::EVERYTHING));
    let crates = metadata.workspace_root.join("crates");
    for package in metadata.packages.iter().filter(|package| folder(package).starts_with(&crates)) {
        call.args(package.features.keys().map(|feature| format!("--features={}/{feature}", package.name)));
    }
    pass(call.env("RUSTDOC", rustdoc).env("RUSTDOCFLAGS", FLAGS))
}

/// Returns each line once, with short paths. The members of a type with two paths would appear twice.
fn compact(own_crate: &str, items: &str) -> String {
    let is_outside_path = |c: char| !c.is_alphanumeric() && !matches!(c, '_' | ':');
    let mut seen = BTreeSet::new();
    let mut listing = String::new();
    for item in items.split_inclusive('\n').filter(|item| !item.contains(INTERNAL_MODULE)) {
        if seen.insert(item) {
            listing.extend(item.split_inclusive(is_outside_path).map(|path| shorten(own_crate, path)));
        }
    }
    listing
}

/// Leaves out the modules of other crates. Rustdoc names their private modules, so moving a file in one crate
/// would change the listings of its users.
fn shorten(own_crate: &str, path: &str) -> String {
    match Vec::from_iter(path.split("::"))[..] {
        [first, ref rest @ ..] if first == own_crate && !rest.is_empty() => rest.join("::"),
        ["core" | "alloc", .., name] => name.into(),
        [first, _, .., name] if first.starts_with(char::is_lowercase) => format!("{first}::{name}"),
        _ => path.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_crate_keeps_its_modules() {
        for (items, expected) in [
            ("pub mod a\npub mod a\n", "pub mod a\n"),
            ("pub a::m::S::f: core::option::Option<ab::m::T>\n", "pub m::S::f: Option<ab::T>\n"),
            ("pub fn a::S<K>::f() -> <K as b::m::T>::Out\n", "pub fn S<K>::f() -> <K as b::T>::Out\n"),
            ("pub struct atomix_testkit::sim::Plan\n", ""),
        ] {
            assert_eq!(compact("a", items), expected);
        }
    }
}
