//! Lets a cluster's IDs and fencing tokens skip ahead without writing log entries (L33).
//!
//! Session IDs, fencing tokens, versions and generated IDs all come from the *number* of a log entry. That
//! number is the entry's log index plus the amount that the cluster has skipped. Sessions, resources and
//! clients see only numbers, and Raft and storage see only log indexes.
//!
//! Code that handles both kinds uses [`EntryNumber`] for a number and [`Index`] for a log index, so mixing
//! them up doesn't compile. Resources and applications get their numbers as an `Index`, through
//! [`EntryNumber::to_application`].

use alloc::format;
use alloc::string::String;

use crate::feature::{Feature, Record};
use crate::ids::{EntryNumber, Index};

/// The highest number that a cluster can skip to while its IDs remain exact in JavaScript. Generated IDs
/// reach 2^53 at the number 2^41, which leaves room for 550 billion more entries.
pub const HIGHEST: EntryNumber = EntryNumber(3 << 39);

/// The highest number that a cluster skips to. A restore reaches this number in the year 2127, and generated
/// IDs overflow at 2^52.
pub const FARTHEST: EntryNumber = EntryNumber(3 << 50);

/// Returns the feature that a cluster needs in order to skip to `number`.
#[must_use]
pub fn feature_for(number: EntryNumber) -> Feature {
    if number <= HIGHEST { Feature::Skips } else { Feature::FarSkips }
}

/// A skip, as it is recorded among the feature versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Skip {
    /// The log index of the entry that recorded the skip. The skip applies to all later entries.
    pub after: Index,
    /// How far the numbers of those entries are ahead of their log indexes, including any earlier skips.
    pub ahead: u64,
}

impl Skip {
    /// Returns the name under which the skip is logged and stored.
    #[must_use]
    pub fn name(self) -> String {
        Record::Skip.name(&format!("{} {}", self.after.0, self.ahead))
    }

    /// Parses a name that [`Skip::name`] returned. Returns `None` for any other name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let (after, ahead) = Record::Skip.text_of(name)?.split_once(' ')?;
        let ahead = ahead.parse().ok().filter(|ahead| *ahead <= FARTHEST.0)?;
        Some(Skip { after: Index(after.parse().ok()?), ahead })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let skip = Skip { after: Index(4), ahead: 900 };
        assert_eq!((&*skip.name(), Skip::named("(skip) 4 900")), ("(skip) 4 900", Some(skip)));
        for other in ["(skip) 4", "(skip) 4 -1", "(skip) 4 18446744073709551615", "(hold) 4 900"] {
            assert_eq!(Skip::named(other), None, "{other}");
        }
    }
}
