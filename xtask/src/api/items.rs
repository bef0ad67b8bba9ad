//! Lists the public items of each crate. Rustdoc describes the items in JSON, which the `public-items` binary
//! then reads.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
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

const FLAGS: &str = "-Z unstable-options --output-format json --cap-lints allow";

/// Stands in for rustdoc, and skips the crates that are not listed. Only rustdoc may see `RUSTC_BOOTSTRAP`:
/// the build script of `proc-macro2` watches it, so cargo would compile nearly everything again.
const RUSTDOC: &str = r#"#!/bin/sh
case " $LISTED_PACKAGES " in *" $CARGO_PKG_NAME "*) RUSTC_BOOTSTRAP=1 exec rustdoc "$@" ;; esac
"#;

/// Returns whether rustdoc writes the known format, by documenting an empty crate.
pub(super) fn can_read_rustdoc() -> Result<bool> {
    let mut rustdoc = Command::new("rustdoc");
    rustdoc.env("RUSTC_BOOTSTRAP", "1").args(words(FLAGS)).args(["-o", "-", "-"]);
    let json: serde_json::Value = serde_json::from_str(&output(&mut rustdoc)?)?;
    Ok(json["format_version"] == FORMAT)
}

/// Returns the listing of each public crate, keyed by the name of its file.
pub(super) fn list() -> Result<BTreeMap<String, String>> {
    let metadata = workspace()?;
    let crates = metadata.workspace_root.join("crates");
    let is_public =
        |package: &&Package| folder(package).starts_with(&crates) && package.name != INTERNAL_CRATE;
    let packages = Vec::from_iter(metadata.packages.iter().filter(is_public));
    let target = metadata.target_directory.as_std_path();

    pass(&mut cargo(&words(
        "build --quiet --locked --package xtask --features public-api --bin public-items",
    )))?;
    document(&packages, target)?;
    let mut files = BTreeMap::new();
    for package in packages {
        let name = package.name.replace('-', "_");
        let json = target.join(format!("doc/{name}.json"));
        let items = output(Command::new(target.join("debug/public-items")).arg(json))?;
        files.insert(format!("{}.txt", package.name), compact(&name, &items));
    }
    Ok(files)
}

/// Writes the JSON of the packages, with all their features, into `target/doc`. Cargo removes their HTML.
fn document(packages: &[&Package], target: &Path) -> Result<()> {
    let rustdoc = target.join("rustdoc-json");
    fs::write(&rustdoc, RUSTDOC)?;
    fs::set_permissions(&rustdoc, fs::Permissions::from_mode(0o755))?;

    // With the call of CI's step `docs`, cargo reuses the crates that it has checked there.
    let mut call = cargo(&words(crate::ci::DOCS));
    for Package { name, features, .. } in packages {
        call.args(features.keys().map(|feature| format!("--features={name}/{feature}")));
    }
    let names = Vec::from_iter(packages.iter().map(|package| package.name.as_str()));
    pass(call.env("RUSTDOC", rustdoc).env("RUSTDOCFLAGS", FLAGS).env("LISTED_PACKAGES", names.join(" ")))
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
