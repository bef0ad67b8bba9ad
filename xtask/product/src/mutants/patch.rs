//! Parses unified diffs and applies them all to the same source.
//!
//! Every patch is relative to the unpatched source, so their order doesn't matter. Two patches conflict only
//! if they replace the same line.

use std::collections::BTreeMap;

/// A change to one place of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Hunk {
    file: String,
    /// Its first line according to the patch, from 0.
    line: usize,
    /// Its lines, each with its sign: `+`, `-`, or a blank for context.
    lines: Vec<(char, String)>,
}

/// Lines that replace lines of the original.
#[derive(Debug)]
struct Edit<'a> {
    patch: &'a str,
    at: usize,
    removed: usize,
    added: Vec<&'a str>,
}

/// Reads a unified diff. Ignores the lines before its first file.
pub(super) fn parse(diff: &str) -> Result<Vec<Hunk>, String> {
    let mut hunks = Vec::new();
    let mut file = None;
    let mut rest = diff.lines();
    while let Some(line) = rest.next() {
        file = line.strip_prefix("+++ b/").or(file);
        let Some(head) = line.strip_prefix("@@ -") else { continue };
        let file = file.ok_or("a hunk without a file")?.into();
        let ((first, mut old), (_, mut new)) =
            ranges(head).ok_or(format!("`{line}` is no head of a hunk"))?;
        let mut lines = Vec::new();
        while old + new > 0 {
            let line = rest.next().ok_or("its last hunk is shorter than its head says")?;
            // An editor may have cut off the blank of an empty line.
            let sign = line.chars().next().unwrap_or(' ');
            (old, new) = match (sign, old, new) {
                ('-', 1.., _) => (old - 1, new),
                ('+', _, 1..) => (old, new - 1),
                (' ', 1.., 1..) => (old - 1, new - 1),
                _ => return Err(format!("`{line}` does not fit the head of its hunk")),
            };
            lines.push((sign, line.get(1..).unwrap_or_default().into()));
        }
        hunks.push(Hunk { file, line: first.saturating_sub(1), lines });
    }
    if hunks.is_empty() { Err("it changes nothing".into()) } else { Ok(hunks) }
}

/// Reads the start and the length of both sides: `12,7 +12,8 @@ …`.
fn ranges(head: &str) -> Option<((usize, usize), (usize, usize))> {
    let (old, rest) = head.split_once(" +")?;
    let (new, _) = rest.split_once(" @@")?;
    let range = |text: &str| {
        let (first, count) = text.split_once(',').unwrap_or((text, "1"));
        Some((first.parse().ok()?, count.parse().ok()?))
    };
    Some((range(old)?, range(new)?))
}

/// Returns the text of the lines that have one of these signs.
fn with_signs<'a>(lines: &'a [(char, String)], signs: &str) -> Vec<&'a str> {
    lines.iter().filter(|(sign, _)| signs.contains(*sign)).map(|(_, line)| line.as_str()).collect()
}

impl Hunk {
    /// Returns the lines that it adds.
    pub(super) fn added(&self) -> Vec<&str> {
        with_signs(&self.lines, "+")
    }

    /// Finds the place where it applies. If the context has changed, less context is enough, as long as only
    /// one place fits. Returns the line, and the number of context lines that are left out at the beginning.
    fn find(&self, original: &[&str]) -> Option<(usize, usize)> {
        let head = self.lines.iter().take_while(|(sign, _)| *sign == ' ').count();
        let tail = self.lines.iter().rev().take_while(|(sign, _)| *sign == ' ').count();
        let old = with_signs(&self.lines, " -");
        for kept in (0..=head.max(tail)).rev() {
            let skipped = head.saturating_sub(kept);
            let cut = tail.saturating_sub(kept);
            let old = old.get(skipped..old.len().saturating_sub(cut)).filter(|old| !old.is_empty())?;
            let places = (0..original.len()).filter(|at| original[*at..].starts_with(old));
            if let Some(nearest) = places.clone().min_by_key(|at| at.abs_diff(self.line)) {
                let whole = skipped == 0 && cut == 0;
                return (whole || places.count() == 1).then_some((nearest, skipped));
            }
        }
        None
    }

    fn edits<'a>(&'a self, patch: &'a str, original: &[&str]) -> Result<Vec<Edit<'a>>, String> {
        let (mut at, skipped) = self
            .find(original)
            .ok_or_else(|| format!("{patch} no longer applies: {}:{}", self.file, self.line + 1))?;
        let mut edits = Vec::new();
        // Runs of context and runs of changes alternate.
        for run in self.lines[skipped..].chunk_by(|a, b| (a.0 == ' ') == (b.0 == ' ')) {
            let old = with_signs(run, " -").len();
            if run[0].0 != ' ' {
                edits.push(Edit { patch, at, removed: old, added: with_signs(run, "+") });
            }
            at += old;
        }
        Ok(edits)
    }
}

/// Applies all patches, each with its name, and returns the files that they change.
pub(super) fn apply<'a>(
    patches: impl IntoIterator<Item = (&'a str, &'a [Hunk])>,
    read: impl Fn(&str) -> Result<String, String>,
) -> Result<BTreeMap<String, String>, Vec<String>> {
    let mut by_file: BTreeMap<&str, Vec<(&str, &Hunk)>> = BTreeMap::new();
    for (patch, hunks) in patches {
        for hunk in hunks {
            by_file.entry(&hunk.file).or_default().push((patch, hunk));
        }
    }
    let mut changed = BTreeMap::new();
    let mut problems = Vec::new();
    for (file, hunks) in by_file {
        match read(file) {
            Ok(text) => _ = changed.insert(file.to_owned(), merged(file, &text, &hunks, &mut problems)),
            Err(problem) => problems.extend(hunks.first().map(|(patch, _)| format!("{patch}: {problem}"))),
        }
    }
    if problems.is_empty() { Ok(changed) } else { Err(problems) }
}

/// Applies all hunks to one file.
fn merged(file: &str, text: &str, hunks: &[(&str, &Hunk)], problems: &mut Vec<String>) -> String {
    let original: Vec<&str> = text.lines().collect();
    let mut edits = Vec::new();
    for (patch, hunk) in hunks {
        match hunk.edits(patch, &original) {
            Ok(found) => edits.extend(found),
            Err(problem) => problems.push(problem),
        }
    }
    // At the same line, additions come before replacements.
    edits.sort_by_key(|edit| (edit.at, edit.removed > 0));
    let mut lines = Vec::new();
    let mut next = 0;
    let mut last = "";
    for edit in edits {
        if edit.at < next {
            problems.push(format!("{last} and {} both replace {file}:{}", edit.patch, edit.at + 1));
            continue;
        }
        lines.extend_from_slice(&original[next..edit.at]);
        lines.extend(edit.added);
        (next, last) = (edit.at + edit.removed, edit.patch);
    }
    lines.extend_from_slice(&original[next..]);
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "one\ntwo\nthree\nfour\nfive\nsix\n";

    /// Returns the patched source, or the problems.
    fn applied(source: &str, patches: &[(&str, &str)]) -> Result<String, Vec<String>> {
        let parsed: Vec<(&str, Vec<Hunk>)> =
            patches.iter().map(|(name, diff)| (*name, parse(diff).expect("a diff"))).collect();
        let hunks = parsed.iter().map(|(name, hunks)| (*name, hunks.as_slice()));
        apply(hunks, |_| Ok(source.into())).map(|mut changed| changed.remove("a.rs").unwrap_or_default())
    }

    fn diff(line: usize, body: &str) -> String {
        let count = |other: char| body.lines().filter(|line| !line.starts_with(other)).count();
        format!("+++ b/a.rs\n@@ -{line},{} +{line},{} @@\n{body}", count('+'), count('-'))
    }

    #[test]
    fn patches_apply_in_any_order() {
        let replaces = diff(2, " two\n-three\n+THREE\n four\n");
        let adds = diff(1, " one\n two\n+two and a half\n three\n");
        let both = [("A", replaces.as_str()), ("B", adds.as_str())];
        let expected = Ok("one\ntwo\ntwo and a half\nTHREE\nfour\nfive\nsix\n".into());
        assert_eq!(applied(SOURCE, &both), expected);
        assert_eq!(applied(SOURCE, &[both[1], both[0]]), expected);
    }

    #[test]
    fn a_patch_follows_its_lines() {
        let patch = diff(2, " two\n-three\n+THREE\n four\n");
        let moved = applied(&format!("new\nnew\n{SOURCE}"), &[("A", &patch)]);
        assert_eq!(moved, Ok("new\nnew\none\ntwo\nTHREE\nfour\nfive\nsix\n".into()));
        let context_changed = applied("one\n2\nthree\nfour\n", &[("A", &patch)]);
        assert_eq!(context_changed, Ok("one\n2\nTHREE\nfour\n".into()));
    }

    #[test]
    fn what_does_not_apply_is_named() {
        let patch = diff(2, " two\n-three\n+THREE\n four\n");
        let gone = Err(vec!["A no longer applies: a.rs:2".into()]);
        assert_eq!(applied("one\ntwo\nfour\n", &[("A", &patch)]), gone);
        assert_eq!(applied("three\n1\nthree\n", &[("A", &patch)]), gone, "two places fit");
        let other = diff(3, "-three\n+3\n four\n");
        let twice = Err(vec!["A and B both replace a.rs:3".into()]);
        assert_eq!(applied(SOURCE, &[("A", &patch), ("B", &other)]), twice);
    }

    #[test]
    fn what_is_no_diff_is_refused() {
        for text in
            ["", "words\n", "@@ -1 +1 @@\n", "+++ b/a.rs\n@@ -1,2 +1,2 @@\n one\n", "+++ b/a.rs\n@@ x @@\n"]
        {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
