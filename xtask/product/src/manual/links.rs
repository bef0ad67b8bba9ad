//! Checks that every relative link points to an existing file, and that its anchor matches a heading.

use std::collections::BTreeSet;
use std::path::Path;

use super::page::Page;
use crate::task::Result;

/// Returns the broken links of a page.
pub(super) fn check(root: &Path, page: &Page) -> Vec<String> {
    let mut problems = Vec::new();
    for (line, target) in &page.links {
        let is_absolute = target.contains("://") || target.starts_with("mailto:");
        if !is_absolute && let Err(problem) = follow(root, page, target) {
            problems.push(format!("{}:{line}: the link to {target} is broken: {problem}", page.path));
        }
    }
    problems
}

fn follow(root: &Path, page: &Page, target: &str) -> Result<()> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let mut file = root.join(&page.path);
    if !path.is_empty() {
        file.pop();
        file.push(path);
    }
    ensure!(file.exists(), "there is no such file");
    if !anchor.is_empty() {
        let linked = Page::parse(path, &std::fs::read_to_string(file)?)?;
        ensure!(anchors(&linked).contains(anchor), "there is no such heading");
    }
    Ok(())
}

/// Returns the anchors that GitHub gives to the headings of a page.
fn anchors(page: &Page) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in &page.headings {
        let title = heading.to_lowercase().replace(' ', "-");
        let plain: String = title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect();
        // Later headings with the same title get numbers.
        let mut anchor = plain.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{plain}-{repeats}");
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_and_a_missing_heading_are_found() {
        let root = tempfile::tempdir().expect("a folder");
        let text = "# R — `Can't` vote\n## Limits\n## Limits\n```sh\n# comment\n```\n\
                    [a](#r--cant-vote) [b](a.md#limits-1) [c](https://example.org) `[d](code)`\n\
                    [`e`](b.md) [f](#comment)\n[g]\n\n[g]: a.md#limits-2\n";
        std::fs::write(root.path().join("a.md"), text).expect("writable");
        assert_eq!(
            check(root.path(), &Page::parse("a.md", text).expect("a page")),
            [
                "a.md:8: the link to b.md is broken: there is no such file",
                "a.md:8: the link to #comment is broken: there is no such heading",
                "a.md:9: the link to a.md#limits-2 is broken: there is no such heading",
            ]
        );
    }
}
