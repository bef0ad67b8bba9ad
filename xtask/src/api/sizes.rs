//! Generates the table that counts the lines of Rust in each crate, in `tests` and in `xtask`.

use std::collections::BTreeMap;

use crate::copy;
use crate::layers::source::{holds_only_tests, without_tests};
use crate::task::{Result, root};

/// A recorded figure stays until it is off by this many lines, so most commits leave the table alone.
const TOLERANCE: usize = 500;

/// Returns the table, with those figures of the recorded one that still hold.
pub(super) fn table(recorded: &str) -> Result<String> {
    let mut table =
        format!("# Lines of Rust, with comments. A figure changes when it is off by {TOLERANCE}.\n");
    table += &format!("{:<22}{:>7}{:>7}\n", "folder", "code", "tests");
    for (folder, counts) in count()? {
        let [code, tests] = figures(recorded, &folder, counts);
        table += &format!("{folder:<22}{code:>7}{tests:>7}\n");
    }
    Ok(table)
}

/// Returns the lines of code and of tests in each folder.
fn count() -> Result<BTreeMap<String, [usize; 2]>> {
    let mut sizes = BTreeMap::<String, [usize; 2]>::new();
    for (path, bytes) in copy::read_some(root(), &["crates", "tests", "xtask"])? {
        // A package outside the workspace may have a target folder of its own.
        if !path.ends_with(".rs") || path.contains("/target/") {
            continue;
        }
        let depth = if path.starts_with("crates/") { 2 } else { 1 };
        let folder = Vec::from_iter(path.split('/').take(depth)).join("/");
        let text = String::from_utf8_lossy(&bytes);
        let is_test =
            holds_only_tests(&path) || path.split('/').any(|part| matches!(part, "examples" | "tests"));
        let lines_of_code = if is_test { 0 } else { without_tests(&text).len() };
        let [code, tests] = sizes.entry(folder).or_default();
        *code += lines_of_code;
        *tests += text.lines().count() - lines_of_code;
    }
    Ok(sizes)
}

/// Returns the figures of a row: each as recorded if it is near its count, and otherwise the rounded count.
fn figures(recorded: &str, folder: &str, counts: [usize; 2]) -> [usize; 2] {
    let row = recorded.lines().find_map(|row| row.strip_prefix(folder)?.strip_prefix(' '));
    let mut cells = row.unwrap_or_default().split_whitespace();
    counts.map(|count| match cells.next().map(str::parse) {
        Some(Ok(figure)) if count.abs_diff(figure) < TOLERANCE => figure,
        _ => (count + 50) / 100 * 100,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_changes_only_when_it_is_far_off() {
        let recorded = "a-b 1200 1200\na 1000 2000\n";
        assert_eq!(figures(recorded, "a", [1499, 1501]), [1000, 2000]);
        assert_eq!(figures(recorded, "a", [1500, 1449]), [1500, 1400]);
        assert_eq!(figures(recorded, "new", [160, 0]), [200, 0]);
    }
}
