//! Recovery's decision table, which is explained in `docs/internals/storage-format.md`.
//!
//! The table is an exhaustive `match`, so the compiler checks that every combination of facts has a row.
//! Corruption in files that only hold data from before the newest valid snapshot isn't among the facts,
//! because nothing is lost in that case.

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
    /// The manifest was never completely written. Either no copy exists, or only the first copy does and a
    /// crash may have left it unfinished.
    NeverComplete,
    /// At least one copy is valid.
    Whole,
    /// Neither copy is valid, but one was complete in the past. We know this because the second copy exists,
    /// or because the first has a generation above 1.
    Lost,
}

/// Evidence from the sync mark or the manifest that the log once extended beyond its last valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    Nothing,
    /// The sync mark shows that the invalid batch was synced.
    Batch,
    /// The manifest refers to a segment that is missing or lost its header.
    Segment,
}

/// What the segments contain after the last valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behind {
    Nothing,
    /// Records of the invalid batch.
    Remains,
    /// A record of a later batch, or a later segment.
    Later,
}

/// How the log relates to the snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// The log continues from the newest valid snapshot: it either contains that snapshot's last entry or
    /// starts immediately after it. If a newer snapshot is corrupt or missing, the log contains the newer
    /// snapshot's last entry too.
    Joined,
    /// The log conflicts with the snapshot or ends before it, because the server crashed between publishing a
    /// leader's snapshot and truncating the log. The log is emptied, and continues after the snapshot.
    Conflicting,
    /// The log continues from the newest valid snapshot, but doesn't contain the last entry of a newer
    /// snapshot that is corrupt or missing.
    Short,
    /// Entries are missing after the newest valid snapshot, because a newer snapshot or the start of the log
    /// is corrupt or missing.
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
    /// Returns the name and verdict of the first row that matches these facts.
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

    /// Returns whether the log itself is corrupt, in which case its last segment must be left unchanged.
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
