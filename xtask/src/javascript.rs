//! `cargo xtask javascript`: checks the types, lints and formatting of the dashboard, the BullMQ benchmark,
//! and the example in the HTTP guide.
//!
//! The tools run on a copy in the target directory, so they leave no files in the source tree.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::command::{output, pass};
use crate::copy;
use crate::metadata::target_directory;
use crate::task::{End, Result, root};

/// The package that has the types of Node.js. The guide's example is checked as one of its sources.
const NODE_PACKAGE: &str = "xtask/bullmq";
const PACKAGES: [&str; 2] = ["crates/http/dashboard", NODE_PACKAGE];
const GUIDE: &str = "docs/guide/http.md";
const SETTINGS: [&str; 4] = ["package.json", "package-lock.json", "tsconfig.json", "biome.json"];

pub(crate) fn run() -> Result<End> {
    if output(Command::new("npm").arg("--version")).is_err() {
        return Ok(End::Skipped("needs Node.js and npm".into()));
    }
    let copies = target_directory()?.join("javascript");
    let mut has_passed = true;
    for package in PACKAGES {
        has_passed &= check(&root().join(package), &copies.join(package))?;
    }
    Ok(has_passed.into())
}

fn check(source: &Path, folder: &Path) -> Result<bool> {
    let mut files = copy::read(&source.join("src"))?;
    if source.ends_with(NODE_PACKAGE) {
        // The name must end in `.js`, because `biome.json` skips other files.
        files.insert(format!("{GUIDE}.js"), guide_example()?.into_bytes());
    }
    copy::write(&folder.join("src"), &files)?;
    for name in SETTINGS {
        fs::copy(source.join(name), folder.join(name))?;
    }
    let npm = |arguments: &[&str]| pass(Command::new("npm").args(arguments).current_dir(folder));
    npm(&["ci", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund"])?;
    let has_passed = npm(&["run", "--silent", "check"]).is_ok();
    if !has_passed {
        println!("javascript: to fix the format, run `npm ci && npm run fix` in {}", source.display());
    }
    Ok(has_passed)
}

/// Returns the `js` blocks of the HTTP guide, joined into one program.
fn guide_example() -> Result<String> {
    let page = fs::read_to_string(root().join(GUIDE))?;
    let blocks: Vec<&str> =
        page.split("```js\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    ensure!(!blocks.is_empty(), "{GUIDE} has no `js` block");
    Ok(blocks.join("\n"))
}
