//! The deliberate breaks of the latest release's programs and interfaces, from `tests/released/breaks.json`.
//!
//! The compatibility checks accept a break only if it is in that list, and the list accepts it only if the
//! changelog has its upgrade step.

use std::fs;

use serde::Deserialize;

use crate::copy::Files;
use crate::task::{Context as _, Result, root};

const LIST: &str = "tests/released/breaks.json";

/// One upgrade step, and what it changes for users of the latest release.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Break {
    /// The bold title of the step under "Action needed".
    step: String,
    /// What the step changes in the release's programs.
    #[serde(default)]
    edits: Vec<Edit>,
    /// What `cargo xtask released interfaces` finds, with or without the place that starts each finding.
    #[serde(default)]
    pub interfaces: Vec<String>,
    /// The dotted names of chart values that are gone, or that accept fewer types.
    #[serde(default)]
    pub chart_values: Vec<String>,
}

/// Replaces every occurrence of a text in a file of the release's `programs` folder.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Edit {
    file: String,
    old: String,
    new: String,
}

/// Reads the list. Fails if the changelog lacks the step of an entry.
pub fn load() -> Result<Vec<Break>> {
    let read = |file| fs::read_to_string(root().join(file)).context(file);
    parse(&read(LIST)?, &read("CHANGELOG.md")?).context(LIST)
}

fn parse(list: &str, changelog: &str) -> Result<Vec<Break>> {
    let newest = changelog.split("\n## ").nth(1).unwrap_or_default();
    let steps = newest.split("\n### ").find(|part| part.starts_with("Action needed")).unwrap_or_default();
    let steps = Vec::from_iter(steps.split_whitespace()).join(" ");
    let breaks: Vec<Break> = serde_json::from_str(list)?;
    for Break { step, .. } in &breaks {
        ensure!(
            steps.contains(&format!("- **{step}**")),
            "the changelog's newest version has no step **{step}** under \"Action needed\""
        );
    }
    Ok(breaks)
}

/// Makes the upgrade steps in a copy of the release's programs.
pub fn edit_programs(breaks: &[Break], programs: &mut Files) -> Result<()> {
    for Edit { file, old, new } in breaks.iter().flat_map(|entry| &entry.edits) {
        let bytes =
            programs.get_mut(file).ok_or_else(|| format!("{LIST}: no program has the file {file}"))?;
        let text = str::from_utf8(bytes)?;
        ensure!(text.contains(old), "{LIST}: {file} doesn't contain `{old}`");
        *bytes = text.replace(old, new).into_bytes();
    }
    Ok(())
}

/// Fails unless a check has found exactly the breaks that are listed for it.
pub fn expect_listed<'a>(found: &[String], listed: impl IntoIterator<Item = &'a String>) -> Result<()> {
    let listed = Vec::from_iter(listed);
    // A change to a shared schema is found once for each route, so an entry may leave out the place.
    let covers = |entry: &str, finding: &str| finding == entry || finding.ends_with(&format!(": {entry}"));
    let is_listed = |finding: &&String| listed.iter().any(|entry| covers(entry, finding));
    let unlisted = Vec::from_iter(found.iter().filter(|it| !is_listed(it)).map(String::as_str));
    ensure!(unlisted.is_empty(), "these breaks aren't in {LIST}:\n{}", unlisted.join("\n"));
    let stale = Vec::from_iter(listed.iter().filter(|entry| !found.iter().any(|it| covers(entry, it))));
    ensure!(stale.is_empty(), "{LIST} lists breaks that no longer occur: {stale:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGELOG: &str = "# Changelog\n\n## 2\n\n### Action needed\n\n- **Rename\n  `a`.** Use `b`.\n\n\
        ### Clients\n\n- **Faster.**\n\n## 1\n\n### Action needed\n\n- **Older.**\n";

    #[test]
    fn every_listed_break_has_its_step_in_the_changelog() {
        load().unwrap();
    }

    #[test]
    fn only_a_step_that_the_newest_version_needs_excuses_a_break() {
        for (step, is_accepted) in [("Rename `a`.", true), ("Faster.", false), ("Older.", false), ("", false)]
        {
            let list = format!(r#"[{{"step": "{step}"}}]"#);
            assert_eq!(parse(&list, CHANGELOG).is_ok(), is_accepted, "{step}");
        }
    }

    #[test]
    fn an_edit_must_find_its_text() {
        let list = r#"[{"step": "Rename `a`.", "edits": [{"file": "main.rs", "old": "a()", "new": "b()"}]}]"#;
        let breaks = parse(list, CHANGELOG).unwrap();
        let mut programs = Files::from([("main.rs".into(), b"a(); a();".into())]);
        edit_programs(&breaks, &mut programs).unwrap();
        assert_eq!(programs["main.rs"], b"b(); b();");
        assert!(edit_programs(&breaks, &mut programs).is_err());
        assert!(edit_programs(&breaks, &mut Files::new()).is_err());
    }

    #[test]
    fn unlisted_and_stale_breaks_both_fail() {
        let one = ["the metric `a` is gone".to_owned()];
        assert!(expect_listed(&one, &one).is_ok());
        assert!(expect_listed(&[format!("GET /b: {}", one[0])], &one).is_ok());
        assert!(expect_listed(&one, []).is_err());
        assert!(expect_listed(&[], &one).is_err());
    }
}
