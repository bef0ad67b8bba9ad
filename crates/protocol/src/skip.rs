//! Lets a cluster's IDs and fencing tokens skip ahead without writing log entries (L33).
//!
//! Session IDs, fencing tokens, versions and generated IDs all come from the *number* of a log entry. That
//! number is the entry's log index plus the amount that the cluster has skipped. Sessions, resources and
//! clients see only numbers, and Raft and storage see only log indexes. Both have the type [`Index`].

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use crate::feature::Record;
use crate::ids::GroupId;
use crate::kinds::SKIP;
use crate::{Index, codec};

/// The highest number that a cluster skips to. Generated IDs reach 2^53 at the number 2^41, which leaves room
/// for 550 billion more entries.
pub const HIGHEST: Index = Index(3 << 39);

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
        let ahead = ahead.parse().ok().filter(|ahead| *ahead <= HIGHEST.0)?;
        Some(Skip { after: Index(after.parse().ok()?), ahead })
    }
}

/// Returns the frame that asks the leader to give all later entries numbers above `past`. The request needs
/// the `manage` permission at `/`, and is safe to retry.
///
/// The leader responds with the same frame once it has proposed the skip, or if none is needed. If the
/// cluster can't skip that far, the response contains [`Index::ZERO`] instead.
#[must_use]
pub fn frame(past: Index) -> Bytes {
    codec::frame(SKIP, GroupId::DEFAULT, &past, &[])
}

/// Decodes a [`frame`], or returns `None` if it is malformed or has a different type.
#[must_use]
pub fn decode(frame: &Bytes) -> Option<Index> {
    codec::later_frame(SKIP, frame).map(|(past, _)| past)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        assert_eq!(frame(Index(300))[..], [84, 0, 0, 0, 0, 2, 0, 0, 0, 0xac, 2]);
        assert_eq!(decode(&frame(Index(300))), Some(Index(300)));
        let skip = Skip { after: Index(4), ahead: 900 };
        assert_eq!((&*skip.name(), Skip::named("(skip) 4 900")), ("(skip) 4 900", Some(skip)));
        for other in ["(skip) 4", "(skip) 4 -1", "(skip) 4 18446744073709551615", "(hold) 4 900"] {
            assert_eq!(Skip::named(other), None, "{other}");
        }
    }
}
