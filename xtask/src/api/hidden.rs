//! Lists the items that are marked `#[doc(hidden)]`, separately from the public API.
//!
//! Most hidden items exist so that our crates can call each other. Those that version 0.1.5 had are public API,
//! and have to stay. Those that were added later can change or disappear in any release. Each crate's file in
//! `xtask/api/hidden` has a section for each group.

use std::collections::BTreeSet;

use crate::task::Result;

/// How `public-items` starts the line of a hidden item.
const MARK: &str = "#[doc(hidden)] ";

const PERMANENT: &str = "# Released in 0.1.5 or before. These must stay.";
const INTERNAL: &str = "# Added after 0.1.5. These are not public API.";

/// Splits the listing of a crate into its documented items and its hidden items.
pub(super) fn split(listing: &str) -> (String, Vec<&str>) {
    let documented = listing.split_inclusive('\n').filter(|line| !line.starts_with(MARK)).collect();
    (documented, listing.lines().filter_map(|line| line.strip_prefix(MARK)).collect())
}

/// Returns the new contents of a crate's file. The first section is taken from the `recorded` file.
///
/// Fails if an item from that section is gone. An item may become part of the `documented` API instead.
pub(super) fn file(recorded: &str, documented: &str, hidden: &[&str]) -> Result<String> {
    let first_section = recorded.lines().take_while(|line| *line != INTERNAL);
    let released = BTreeSet::from_iter(first_section.filter(|line| !line.is_empty() && *line != PERMANENT));
    for item in &released {
        ensure!(
            hidden.contains(item) || documented.lines().any(|line| line == *item),
            "a released hidden item is gone: `{item}`. If its signature changed in a compatible way, edit its line"
        );
    }
    let (permanent, internal): (Vec<&str>, Vec<&str>) =
        hidden.iter().partition(|item| released.contains(*item));
    let sections = [(PERMANENT, permanent), (INTERNAL, internal)].into_iter();
    let sections = sections.filter(|(_, items)| !items.is_empty());
    Ok(Vec::from_iter(sections.map(|(title, items)| format!("{title}\n{}\n", items.join("\n")))).join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_items_are_taken_out_of_the_listing() {
        assert_eq!(split("a\n#[doc(hidden)] b\nc\n"), ("a\nc\n".into(), vec!["b"]));
    }

    #[test]
    fn only_items_added_after_the_release_can_be_removed() {
        let recorded = format!("{PERMANENT}\nold\n\n{INTERNAL}\nnew\n");
        let update = |documented, hidden| file(&recorded, documented, hidden).ok();
        assert_eq!(update("", &["new", "old"]), Some(recorded.clone()));
        assert_eq!(update("", &["old"]), Some(format!("{PERMANENT}\nold\n")));
        assert_eq!(update("old\n", &["newer"]), Some(format!("{INTERNAL}\nnewer\n")));
        assert_eq!(update("", &["new"]), None);
    }
}
