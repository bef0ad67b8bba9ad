//! Reads the rows. A row is the name of a rule and its text, and then indented cells.
//!
//! ```text
//! R3 A request of an earlier term is refused.
//!   code: raft/src/rpc/append_entries.rs::on_append_entries
//!   test: raft::append_entries_1_a_stale_term_is_refused
//!   mutant: - what is refused leaves nothing behind that a checker could see
//! ```
//!
//! Sections of the dissertation may follow the name, in brackets. A cell may have several references, and
//! several lines with the same key.

/// One rule.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) name: String,
    /// Sections of the dissertation; empty for a rule of docs/internals/protocol.md.
    pub(super) sections: String,
    pub(super) words: String,
    pub(super) code: Cell,
    pub(super) test: Cell,
    pub(super) mutant: Cell,
}

/// The references of one kind.
#[derive(Debug, Default)]
pub(super) struct Cell {
    pub(super) references: Vec<String>,
    /// For an exception, the lines of the reason why there is no reference.
    pub(super) reason: Vec<String>,
}

impl Row {
    pub(super) fn cells(&self) -> [(&'static str, &Cell); 3] {
        [("code", &self.code), ("test", &self.test), ("mutant", &self.mutant)]
    }
}

impl Cell {
    pub(super) fn is_empty(&self) -> bool {
        self.references.is_empty() && self.reason.is_empty()
    }

    pub(super) fn in_full(&self, between: &str) -> String {
        match (&self.references[..], &self.reason[..]) {
            ([], []) => String::new(),
            ([], reason) => format!("- {}", reason.join(" ")),
            (references, _) => references.join(between),
        }
    }

    /// Describes the first reference and the number of further ones.
    pub(super) fn in_short(&self, width: usize) -> String {
        let first = match &self.references[..] {
            [first, more @ ..] if !more.is_empty() => format!("{first} +{}", more.len()),
            _ => self.in_full(" "),
        };
        let too_long = first.chars().count() > width;
        if too_long { first.chars().take(width - 1).chain(['…']).collect() } else { first }
    }

    fn add(&mut self, text: &str) -> Result<(), String> {
        match text.strip_prefix('-').map(str::trim) {
            Some("") => bail!("an exception needs a reason"),
            Some(reason) => self.reason.push(reason.into()),
            None => self.references.extend(text.split_whitespace().map(String::from)),
        }
        ensure!(self.references.is_empty() || self.reason.is_empty(), "`{text}`: references and a reason");
        Ok(())
    }
}

/// Reads the rows of a ledger.
pub(super) fn parse(text: &str) -> Result<Vec<Row>, String> {
    let mut rows: Vec<Row> = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        if !line.starts_with(' ') {
            let row = head(line);
            ensure!(rows.iter().all(|other| other.name != row.name), "{} stands twice", row.name);
            rows.push(row);
            continue;
        }
        let row = rows.last_mut().ok_or(format!("`{}` belongs to no rule", line.trim()))?;
        match line.trim().split_once(':') {
            Some(("code", text)) => row.code.add(text.trim())?,
            Some(("test", text)) => row.test.add(text.trim())?,
            Some(("mutant", text)) => row.mutant.add(text.trim())?,
            _ => return Err(format!("{}: `{}` is no cell", row.name, line.trim())),
        }
    }
    Ok(rows)
}

fn head(line: &str) -> Row {
    let (name, rest) = line.split_once(' ').unwrap_or((line, ""));
    let given = rest.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let (sections, words) = given.unwrap_or(("", rest));
    Row { name: name.into(), sections: sections.into(), words: words.trim().into(), ..Row::default() }
}

/// Returns the names of the rules of a page: `- **R1** …`.
pub(super) fn rules(page: &str) -> Vec<String> {
    let names = page.lines().filter_map(|line| line.strip_prefix("- **")?.split_once("**"));
    names.map(|(name, _)| name.into()).collect()
}

/// Returns the threats in the table of a page's section "Threats".
pub(super) fn threats(page: &str) -> Vec<String> {
    let section = page.lines().skip_while(|line| *line != "## Threats").skip(1);
    let rows = section.take_while(|line| !line.starts_with('#')).filter_map(|line| line.strip_prefix("| "));
    // The first row is the head.
    rows.skip(1).filter_map(|row| row.split(" | ").next()).map(Into::into).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_read() {
        let rows = parse("# a comment\n\nR1 It leads.\n  code: a::b c::d\n  code: e::f\n  mutant: - none\n")
            .unwrap();
        assert_eq!((rows.len(), rows[0].name.as_str(), rows[0].words.as_str()), (1, "R1", "It leads."));
        assert_eq!(rows[0].code.references, ["a::b", "c::d", "e::f"]);
        assert!(rows[0].test.is_empty());
        assert_eq!(rows[0].mutant.in_full(" "), "- none");
    }

    #[test]
    fn what_is_no_row_is_refused() {
        for text in [
            "R1 a\n  code: -",
            "  code: a",
            "R1 a\n  what: b",
            "R1 a\nR1 b",
            "R1 a\n  code: b\n  code: - c",
            "R1 a\n  code: - b\n  code: c",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn threats_come_from_their_section_only() {
        let page = "| a | b |\n## Threats\n| threat | protection |\n|---|---|\n| A lie. | None. |\n## Next\n| c | d |\n";
        assert_eq!(threats(page), ["A lie."]);
    }

    #[test]
    fn pages_are_read() {
        assert_eq!(rules("text\n- **R1** Always on.\n- **E2** Only\n- no rule\n"), ["R1", "E2"]);
    }
}
