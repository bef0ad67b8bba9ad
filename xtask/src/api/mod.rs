//! `cargo xtask api`: records each crate's public items in `xtask/api`, so that changes are visible in a diff.
//!
//! Each crate has a file that lists its items with all features enabled. A re-export from another crate takes
//! only one line, and its members appear in the other crate's file. Hidden items aren't public API, so they
//! aren't listed.
//!
//! The task documents the whole workspace, and fails if rustdoc warns, for example about a broken link.

mod items;

use std::collections::BTreeSet;

use crate::copy::{self, Files};
use crate::task::{End, Result, root};

const FOLDER: &str = "xtask/api";

pub(crate) fn run(check: bool) -> Result<End> {
    items::document()?;
    if !items::can_read_rustdoc()? {
        let why = format!("needs the recorded toolchain, {}", items::TOOLCHAIN);
        ensure!(check, "{why}");
        return Ok(End::Skipped(why));
    }
    let folder = root().join(FOLDER);
    let recorded = if folder.exists() { copy::read(&folder)? } else { Files::new() };
    let current = Files::from_iter(items::list()?.into_iter().map(|(name, text)| (name, text.into_bytes())));

    print!("{}", difference(&recorded, &current));
    if check {
        ensure!(recorded == current, "{FOLDER} is stale; if the change is intended, run `cargo xtask api`");
    } else {
        copy::write(&folder, &current)?;
    }
    println!("api: {FOLDER} is up to date");
    Ok(End::Passed)
}

fn text<'a>(files: &'a Files, name: &str) -> &'a str {
    files.get(name).and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
}

/// Returns the name of each file that differs, with its removed and added lines.
fn difference(old: &Files, new: &Files) -> String {
    let mut report = String::new();
    let names = BTreeSet::from_iter(old.keys().chain(new.keys()));
    for name in names.into_iter().filter(|name| old.get(*name) != new.get(*name)) {
        report += &format!("{FOLDER}/{name}\n");
        for (sign, side, other) in [('-', old, new), ('+', new, old)] {
            let others = BTreeSet::from_iter(text(other, name).lines());
            for line in text(side, name).lines().filter(|line| !others.contains(line)) {
                report += &format!("{sign} {line}\n");
            }
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_difference_has_only_changed_files_and_lines() {
        let files =
            |list: [(&str, &str); 3]| Files::from(list.map(|(name, text)| (name.into(), text.into())));
        let old = files([("a", "1\n2\n"), ("b", "4\n"), ("same", "6\n")]);
        let new = files([("a", "1\n3\n"), ("c", "5\n"), ("same", "6\n")]);
        assert_eq!(difference(&old, &new), "xtask/api/a\n- 2\n+ 3\nxtask/api/b\n- 4\nxtask/api/c\n+ 5\n");
    }
}
