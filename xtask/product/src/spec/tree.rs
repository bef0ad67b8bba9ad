//! The files of the workspace, with their items and tests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::copy;
use crate::task::Result;

/// Sources, pages and texts by their path from the root.
pub(super) struct Tree {
    files: BTreeMap<String, String>,
    /// Tests by their crate.
    tests: BTreeSet<(String, String)>,
}

impl Tree {
    /// Reads all files to which a row may refer.
    pub(super) fn read(root: &Path) -> Result<Tree> {
        let mut files = copy::read_some(root, &["crates", "docs", "tests", "xtask"])?;
        files.retain(|path, _| [".rs", ".md", ".txt"].iter().any(|end| path.ends_with(end)));
        let texts =
            files.into_iter().filter_map(|(path, bytes)| Some((path, String::from_utf8(bytes).ok()?)));
        Ok(Tree::from(texts.collect()))
    }

    #[cfg(test)]
    pub(super) fn of<const N: usize>(files: [(&str, &str); N]) -> Tree {
        Tree::from(files.map(|(path, text)| (path.into(), text.into())).into())
    }

    fn from(files: BTreeMap<String, String>) -> Tree {
        let mut tests = BTreeSet::new();
        for (path, text) in files.iter().filter(|(path, _)| path.ends_with(".rs")) {
            let in_crates = path.strip_prefix("crates/").unwrap_or(path);
            let member = in_crates.split('/').next().unwrap_or_default();
            tests.extend(tests_of(text).map(|name| (member.into(), name.into())));
        }
        Tree { files, tests }
    }

    pub(super) fn text(&self, path: &str) -> Result<&str, String> {
        self.files.get(path).map(String::as_str).ok_or(format!("there is no {path}"))
    }

    /// Whether a test exists. A reference is `crate::name`, or the path below `crates` of a text that a test
    /// runs.
    pub(super) fn has_test(&self, reference: &str) -> bool {
        match reference.split_once("::") {
            Some((member, name)) => self.tests.contains(&(member.into(), name.into())),
            None => self.files.contains_key(&format!("crates/{reference}")),
        }
    }

    /// Returns the tests of the files whose path begins like this.
    pub(super) fn tests_below(&self, path: &str) -> Vec<&str> {
        let files = self.files.iter().filter(|(file, _)| file.starts_with(path));
        files.flat_map(|(_, text)| tests_of(text)).collect()
    }

    /// Checks that `crate/src/file.rs::item` exists. Without an item, the file is enough.
    pub(super) fn find_code(&self, reference: &str) -> Result<(), String> {
        let (path, item) = reference.split_once("::").unwrap_or((reference, ""));
        let path = format!("crates/{path}");
        let text = self.text(&path)?;
        let found = item.is_empty() || text.lines().any(|line| is_item(line.trim(), item));
        if found { Ok(()) } else { Err(format!("{path} has no item `{item}`")) }
    }
}

/// Returns the names of the test functions, without those that CI does not run. It runs those that only
/// need a tool.
fn tests_of(text: &str) -> impl Iterator<Item = &str> {
    let mut marked = false;
    let mut ignored = false;
    text.lines().map(str::trim).filter_map(move |line| {
        marked |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
        ignored |= (line.starts_with("#[ignore") && !line.starts_with("#[ignore = \"needs "))
            || (line.starts_with("#[cfg_attr") && line.contains("ignore"));
        let name = line.split_once("fn ").filter(|(before, _)| matches!(*before, "" | "async "))?.1;
        let marked = core::mem::take(&mut marked);
        let ignored = core::mem::take(&mut ignored);
        (marked && !ignored).then(|| &name[..name.find(['(', '<']).unwrap_or(name.len())])
    })
}

/// Whether a line declares a function, type, constant, trait or module of that name. The sources are
/// formatted, so this needs no parser.
fn is_item(line: &str, name: &str) -> bool {
    // The macros of `ids.rs` declare a type as `GroupId(u32)`.
    let is_number = line.strip_prefix(name).is_some_and(|rest| rest.starts_with("(u") && rest.ends_with(')'));
    let keywords = ["async", "const", "enum", "fn", "mod", "static", "struct", "trait", "type", "unsafe"];
    let words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
    let (place, declared) = words.enumerate().find(|(_, word)| !keywords.contains(word)).unwrap_or_default();
    is_number
        || (place > 0 && declared.split(|c: char| !c.is_alphanumeric() && c != '_').next() == Some(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_found_by_their_names() {
        let text = "const A: u8 = 1;\n\nimpl B {\n    // fn comment\n    pub(crate) fn a_b(\n    }\n    fn a() {}\n}\nGroupId(u32)\n";
        let tree = Tree::of([("crates/c/src/d.rs", text)]);
        for (item, is_there) in
            [("A", true), ("a_b", true), ("a", true), ("GroupId", true), ("b", false), ("comment", false)]
        {
            assert_eq!(tree.find_code(&format!("c/src/d.rs::{item}")).is_ok(), is_there, "{item}");
        }
    }

    #[test]
    fn tests_are_what_is_marked_so() {
        let text = "#[test]\n#[should_panic]\nfn one() {}\nfn two() {}\n\
                    #[tokio::test(start_paused = true)]\nasync fn three() {}\n\
                    #[test]\n#[ignore = \"slow\"]\nfn four() {}\n#[ignore]\n#[test]\nfn five() {}\n#[test]\nfn six() {}\n";
        assert_eq!(tests_of(text).collect::<Vec<_>>(), ["one", "three", "six"]);
    }
}
