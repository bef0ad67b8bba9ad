//! `cargo xtask manual`: runs the commands in the README and the manual exactly as written, and checks their
//! links. It also checks that `docs/SUMMARY.md` lists every page.
//!
//! The task also runs the pages in `tests/procedures`. They aren't part of the book, and rehearse procedures
//! that the manual only describes.
//!
//! All `sh` blocks on a page form one script. The script runs in an empty directory with `atomix` on the
//! `PATH`, and must stop every process that it starts. Rust blocks run as doc tests, so this task only checks
//! that some crate includes their page.
//!
//! If a page describes a step only in prose, you can pass that step to the task in a comment on its own line:
//!
//! | Comment | Effect |
//! |---|---|
//! | `<!-- manual: write: PATH -->` | Writes the next block to a file. |
//! | `<!-- manual: append: PATH -->` | Appends the next block to a file. |
//! | `<!-- manual: run: COMMAND -->` | Runs a command. |
//! | `<!-- manual: not run: REASON -->` | Skips the next block, which must be `sh` or `rust,ignore`. |
//!
//! The task sets `ATOMIX_URL` to the value that `atomix dev` tells users to set, but the page must start
//! `atomix dev` itself.
//!
//! The task prints a list of all skipped blocks. Any `atomix` and `cargo xtask` commands in those blocks must
//! still parse.

mod links;
mod page;
pub(crate) mod project;
mod script;
mod shell;
mod summary;
mod syntax;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Instant;

use crate::metadata::target_directory;
use crate::task::{Context as _, End, Result, root, usage};
use crate::{copy, server};
use page::{Language, Page, Treatment};
use script::Script;
use shell::{Network, Shell};

/// Files and folders with pages.
const PAGES: [&str; 8] = [
    "README.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "docs",
    "crates/raft/tests/known_bugs/README.md",
    "crates/raft/tests/paper/README.md",
    "tests/procedures",
    "tests/programs/tests/contract/README.md",
];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Check only the pages whose path contains one of these texts
    pages: Vec<String>,
    /// Binary `atomix`; built if not given
    #[arg(long, value_name = "BINARY")]
    with: Option<PathBuf>,
    /// Use no network namespaces: run one page at a time, on the ports of this machine
    #[arg(long)]
    no_namespaces: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    // The build of the server may replace the file of this program. After that, the system no longer tells
    // its path.
    let xtask = std::env::current_exe()?;
    let pages = read_pages(&arguments.pages)?;
    let atomix = match &arguments.with {
        Some(binary) => binary.canonicalize().context(binary.display())?,
        None => server::build()?,
    };

    let doc_tests = pages_in_doc_tests()?;
    let contents = std::fs::read_to_string(root().join(summary::PATH)).context(summary::PATH)?;
    let mut problems = Vec::new();
    for page in &pages {
        print_skipped(page);
        problems.extend(links::check(root(), page));
        problems.extend(summary::check(&contents, page));
        problems.extend(syntax::check(page));
        problems.extend(check_doc_test(page, &doc_tests));
    }

    let scripts: Vec<Script> = pages.iter().filter_map(Script::of).collect();
    let network = if arguments.no_namespaces { Network::Shared } else { Network::best() };
    let shell = Shell::new(&atomix, &project::stand_in(&xtask, &target_directory()?), network)?;
    problems.extend(run_scripts(&shell, &scripts));

    for problem in &problems {
        println!("manual: FAILED: {problem}");
    }
    println!(
        "manual: {} pages, {} of them with commands; {} problems",
        pages.len(),
        scripts.len(),
        problems.len()
    );
    Ok(problems.is_empty().into())
}

/// Reads the pages whose path contains a filter, or all if there is no filter.
fn read_pages(filters: &[String]) -> Result<Vec<Page>> {
    let mut files = copy::read_some(root(), &PAGES)?;
    files.retain(|path, _| path.ends_with(".md"));
    if let Some(filter) = filters.iter().find(|filter| !files.keys().any(|path| path.contains(*filter))) {
        return Err(usage(format!("no page has `{filter}` in its path")));
    }
    if !filters.is_empty() {
        files.retain(|path, _| filters.iter().any(|filter| path.contains(filter)));
    }
    files.iter().map(|(path, bytes)| Page::parse(path, str::from_utf8(bytes).context(path)?)).collect()
}

fn print_skipped(page: &Page) {
    for block in &page.blocks {
        if let Treatment::Skip(reason) = &block.treatment {
            println!("{}:{}: not run: {reason}", page.path, block.line);
        }
    }
}

/// Returns the canonical paths of the files that a crate includes as documentation.
fn pages_in_doc_tests() -> Result<BTreeSet<PathBuf>> {
    let mut pages = BTreeSet::new();
    for (path, bytes) in copy::read_some(root(), &["crates"])? {
        // Cargo runs the doc tests of libraries only.
        let Some((sources, _)) = path.rsplit_once('/').filter(|_| path.contains("/src/")) else { continue };
        for rest in String::from_utf8_lossy(&bytes).split("doc = include_str!(\"").skip(1) {
            let included = root().join(sources).join(rest.split('"').next().unwrap_or_default());
            pages.insert(included.canonicalize().context(included.display())?);
        }
    }
    Ok(pages)
}

/// Returns a problem if the page has Rust code that no doc test compiles.
fn check_doc_test(page: &Page, doc_tests: &BTreeSet<PathBuf>) -> Option<String> {
    let block = page.blocks.iter().find(|block| block.language == Language::Rust)?;
    if root().join(&page.path).canonicalize().is_ok_and(|path| doc_tests.contains(&path)) {
        return None;
    }
    let remedy = "include the page as the others in crates/sim/src/lib.rs";
    Some(format!("{}:{}: no doc test compiles this block; {remedy}", page.path, block.line))
}

/// Runs all scripts, and returns their failures.
fn run_scripts(shell: &Shell, scripts: &[Script]) -> Vec<String> {
    let run = |script: &Script| {
        let begin = Instant::now();
        let failure = shell.run(script).err().map(|failure| failure.to_string());
        let result = if failure.is_some() { "FAILED" } else { "ok" };
        println!("{}: {result}, {:.1} s", script.page.path, begin.elapsed().as_secs_f64());
        failure
    };
    if !shell.is_isolated() {
        println!("manual: without network namespaces, the pages run one at a time");
        return scripts.iter().filter_map(run).collect();
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> = scripts.iter().map(|script| scope.spawn(move || run(script))).collect();
        threads.into_iter().filter_map(|thread| thread.join().expect("no thread panics")).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_with_rust_needs_a_doc_test() {
        let doc_tests = pages_in_doc_tests().expect("readable");
        let check = |path| check_doc_test(&Page::parse(path, "```rust\n```\n").expect("a page"), &doc_tests);
        assert_eq!(check("README.md"), None);
        assert!(
            check("CHANGELOG.md").is_some_and(|problem| problem.starts_with("CHANGELOG.md:1: no doc test"))
        );
    }
}
