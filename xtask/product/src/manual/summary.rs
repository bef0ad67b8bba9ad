//! Checks that the book's table of contents lists every page, because mdBook silently omits pages that aren't
//! listed.

use super::page::Page;

/// The table of contents, below the root of the workspace.
pub(super) const PATH: &str = "docs/SUMMARY.md";

/// Returns a problem if the page belongs to the book, and `summary` has no link to it.
pub(super) fn check(summary: &str, page: &Page) -> Option<String> {
    let target = page.path.strip_prefix("docs/")?;
    let is_listed = page.path == PATH || summary.contains(&format!("]({target})"));
    (!is_listed).then(|| format!("{}: the book lacks this page; list it in {PATH}", page.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_page_of_the_book_must_be_listed() {
        let check = |path| check("- [HTTP](guide/http.md)\n", &Page::parse(path, "").expect("a page"));
        for path in ["docs/guide/http.md", "CHANGELOG.md", "tests/procedures/restore.md", PATH] {
            assert_eq!(check(path), None);
        }
        assert!(check("docs/http.md").is_some_and(|problem| problem.starts_with("docs/http.md: the book")));
    }
}
