//! The decision table of recovery. `docs/internals/storage-format.md` describes it in words.
//!
//! The compiler checks that every combination of facts has a row. Files that only matter before the newest
//! valid snapshot are not considered. Whatever their state, nothing is lost.

use std::fmt;

/// Whether this version can read the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Ours,
    /// At least one file is valid, but belongs to another version or another group.
    Foreign,
}

/// State of the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ManifestState {
    /// No copy was ever complete. None exists, or only the first, which a crash may have left unfinished.
    NeverComplete,
    /// At least one copy is valid.
    Whole,
    /// A copy was complete once, because the second one exists. But neither is valid now.
    Lost,
}

/// Evidence of data behind the last valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    Nothing,
    /// The mark shows that the invalid batch was synced.
    Batch,
    /// The manifest names a segment that is missing, or that has lost its header.
    Segment,
}

/// Data behind the last valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behind {
    Nothing,
    /// Records of the invalid batch.
    Remains,
    /// A record of a later batch, or a later segment.
    Later,
}

/// Whether log and snapshots fit together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// The log contains the last entry of the newest valid snapshot, or starts right after it. The same is
    /// true for a newer, corrupt snapshot.
    Joined,
    /// The log conflicts with the snapshot or ends before it. A crash came between publishing a snapshot of
    /// the leader and truncating the log. The log is emptied, and continues after the snapshot.
    Conflicting,
    /// The log fits the newest valid snapshot. But it does not reach the last entry of a newer snapshot that
    /// was corrupted or lost.
    Short,
    /// Entries between snapshot and log are missing. A snapshot or the start of the log was corrupted or lost.
    Gap,
}

/// All facts on which the decision depends (D3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) format: Format,
    pub(crate) manifest: ManifestState,
    /// Whether there is any sign of a log or a snapshot.
    pub(crate) files: bool,
    pub(crate) evidence: Evidence,
    pub(crate) behind: Behind,
    pub(crate) fit: Fit,
}

/// What a server does when it starts in a given data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The server doesn't start, because this version can't read the directory.
    Foreign,
    /// The server starts as a new server, because it never acknowledged anything from this directory.
    Fresh,
    /// The server doesn't start, because its identity, term and vote are lost. Without them, it could vote
    /// twice in one term.
    Lost,
    /// The server starts normally and uses all of its data.
    Serve,
    /// The server removes the remains of a batch that was interrupted by a crash, and uses the rest of its
    /// data.
    Truncate,
    /// The server uses the data that is still valid, but doesn't vote until a leader has sent it the missing
    /// entries again.
    Abstain,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Foreign => "foreign",
            Verdict::Fresh => "fresh",
            Verdict::Lost => "lost",
            Verdict::Serve => "serve",
            Verdict::Truncate => "truncate",
            Verdict::Abstain => "abstain",
        })
    }
}

impl Facts {
    /// Returns name and verdict of the first row that matches.
    pub(crate) fn decide(&self) -> (&'static str, Verdict) {
        match *self {
            Facts { format: Format::Foreign, .. } => ("another format", Verdict::Foreign),
            Facts { manifest: ManifestState::NeverComplete, files: false, .. } => ("fresh", Verdict::Fresh),
            Facts { manifest: ManifestState::NeverComplete, .. } => ("no manifest", Verdict::Lost),
            Facts { manifest: ManifestState::Lost, .. } => ("identity lost", Verdict::Lost),
            Facts { evidence: Evidence::Batch, .. } => ("a synced batch", Verdict::Abstain),
            Facts { evidence: Evidence::Segment, .. } => ("a missing segment", Verdict::Abstain),
            Facts { behind: Behind::Later, .. } => ("a later record", Verdict::Abstain),
            Facts { fit: Fit::Short, .. } => ("a lost snapshot", Verdict::Abstain),
            Facts { fit: Fit::Gap, .. } => ("a gap", Verdict::Abstain),
            Facts { behind: Behind::Remains, .. } => ("torn", Verdict::Truncate),
            Facts {
                format: Format::Ours,
                manifest: ManifestState::Whole,
                files: _,
                evidence: Evidence::Nothing,
                behind: Behind::Nothing,
                fit: Fit::Joined | Fit::Conflicting,
            } => ("clean", Verdict::Serve),
        }
    }

    /// Whether the log itself is corrupt. Then nothing is written or erased at its end.
    pub(crate) fn is_log_corrupt(&self) -> bool {
        self.evidence != Evidence::Nothing || self.behind == Behind::Later || self.fit == Fit::Gap
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all combinations, in an order that reaches the rows as `docs/internals/storage-format.md`
    /// lists them.
    fn every_combination() -> Vec<Facts> {
        let mut all = Vec::new();
        for format in [Format::Foreign, Format::Ours] {
            for manifest in [ManifestState::NeverComplete, ManifestState::Lost, ManifestState::Whole] {
                for files in [false, true] {
                    for fit in [Fit::Joined, Fit::Conflicting, Fit::Short, Fit::Gap] {
                        for evidence in [Evidence::Nothing, Evidence::Batch, Evidence::Segment] {
                            for behind in [Behind::Nothing, Behind::Remains, Behind::Later] {
                                all.push(Facts { format, manifest, files, evidence, behind, fit });
                            }
                        }
                    }
                }
            }
        }
        all
    }

    /// Returns the name of each row that a combination reaches, and the number of its combinations.
    fn rows() -> Vec<(&'static str, usize)> {
        let mut rows: Vec<(&str, usize)> = Vec::new();
        for (name, _) in every_combination().iter().map(Facts::decide) {
            match rows.iter_mut().find(|(row, _)| *row == name) {
                Some((_, combinations)) => *combinations += 1,
                None => rows.push((name, 1)),
            }
        }
        rows
    }

    /// The order of the rows decides, so this counts what each one gets.
    // Rule: D3
    #[test]
    fn each_row_decides_its_share_of_all_combinations() {
        assert_eq!(every_combination().len(), 2 * 3 * 2 * 3 * 3 * 4);
        let expected = [
            ("another format", 216),
            ("fresh", 36),
            ("no manifest", 36),
            ("identity lost", 72),
            ("clean", 4),
            ("torn", 4),
            ("a later record", 8),
            ("a synced batch", 24),
            ("a missing segment", 24),
            ("a lost snapshot", 4),
            ("a gap", 4),
        ];
        assert_eq!(rows(), expected);
    }

    /// Operators look up the row names in that document.
    #[test]
    fn the_documents_have_the_same_rows() {
        let page = include_str!("../../../../docs/internals/storage-format.md");
        let table = page.lines().skip_while(|line| *line != "| row | found | what follows |").skip(2);
        let documented: Vec<&str> = table
            .take_while(|line| line.starts_with('|'))
            .map(|line| line.split('|').nth(1).unwrap_or_default().trim())
            .collect();
        let rows: Vec<&str> = rows().iter().map(|(name, _)| *name).collect();
        assert_eq!(documented, rows);
    }

    /// Checks the purpose of the table, independently of its rows.
    #[test]
    fn damage_is_never_served_and_a_torn_end_never_refused() {
        for facts in every_combination() {
            let (name, verdict) = facts.decide();
            let ours = facts.format == Format::Ours && facts.manifest == ManifestState::Whole;
            let acknowledged_may_be_missing = facts.evidence != Evidence::Nothing
                || facts.behind == Behind::Later
                || matches!(facts.fit, Fit::Short | Fit::Gap);
            assert_eq!(verdict == Verdict::Abstain, ours && acknowledged_may_be_missing, "{name}: {facts:?}");
            let serves = matches!(verdict, Verdict::Serve | Verdict::Truncate);
            assert_eq!(serves, ours && !acknowledged_may_be_missing, "{name}: {facts:?}");
        }
    }
}
