//! Defines which shards exist and maps keys to shards.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::op::ShardsRefusal;
use super::{LAYOUT_BYTES, MOST_SHARDS, NAME_BYTES};

/// The definition of which shards exist: either a number of shards or a set of names.
///
/// A `u32` converts into a layout with that many shards.
///
/// ```
/// # use atomix_coordination::shards::{Layout, ShardId};
/// assert_eq!(Layout::from(1).shard_of("any key"), Some(ShardId::Number(0)));
/// let regions = Layout::names(["eu", "us"]);
/// assert_eq!(regions.shard_of("eu"), Some("eu".into()));
/// assert_eq!(regions.shard_of("moon"), None);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Layout {
    /// The given number of shards, numbered from zero. Keys are hashed to determine their shard.
    Count(u32),
    /// One shard for each name. The only key that belongs to a named shard is the name itself.
    Names(BTreeSet<String>),
}

impl Layout {
    /// Creates a layout with one shard for each of the given names.
    pub fn names(names: impl IntoIterator<Item: Into<String>>) -> Self {
        Layout::Names(names.into_iter().map(Into::into).collect())
    }

    /// Returns the shard that `key` belongs to. Returns `None` if the shards are named and `key` isn't one of
    /// the names.
    ///
    /// For numbered shards, the result is Lamping and Veach's jump consistent hash, applied to the 64-bit
    /// FNV-1a hash of the key. This function will never change, so programs in other languages can compute it
    /// too.
    #[must_use]
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> Option<ShardId> {
        match self {
            Layout::Count(count) => locate(Some(*count), key.as_ref()),
            Layout::Names(names) => names.get(str::from_utf8(key.as_ref()).ok()?).map(|name| name[..].into()),
        }
    }

    pub(super) fn count(&self) -> Option<u32> {
        if let Layout::Count(count) = self { Some(*count) } else { None }
    }

    /// Checks that the layout is within the limits on the number of shards and on their names.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), ShardsRefusal> {
        match self {
            Layout::Count(1..=MOST_SHARDS) => Ok(()),
            Layout::Count(_) => Err(ShardsRefusal::BadCount),
            Layout::Names(names) => {
                let bytes: usize = names.iter().map(String::len).sum();
                if names.len() > MOST_SHARDS as usize || bytes > LAYOUT_BYTES {
                    return Err(ShardsRefusal::TooManyNames);
                }
                names.iter().try_for_each(|name| check_name(name))
            }
        }
    }

    pub(super) fn into_shards(self) -> Vec<ShardId> {
        match self {
            Layout::Count(count) => (0..count).map(ShardId::Number).collect(),
            Layout::Names(names) => names.into_iter().map(ShardId::Name).collect(),
        }
    }
}

impl From<u32> for Layout {
    fn from(count: u32) -> Self {
        Layout::Count(count)
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Layout::Count(count) => count.fmt(f),
            Layout::Names(names) => write!(f, "{names:?}"),
        }
    }
}

/// The identifier of a shard. It displays as just the shard's number or name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ShardId {
    /// The number of a shard in a [`Layout::Count`].
    Number(u32),
    /// The name of a shard in a [`Layout::Names`].
    Name(String),
}

impl ShardId {
    /// Returns the shard's number, or `None` if the shards are named.
    #[must_use]
    pub fn number(&self) -> Option<u32> {
        if let ShardId::Number(number) = self { Some(*number) } else { None }
    }

    /// Returns the shard's name, or `None` if the shards are numbered.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        if let ShardId::Name(name) = self { Some(name) } else { None }
    }
}

impl From<u32> for ShardId {
    fn from(number: u32) -> Self {
        ShardId::Number(number)
    }
}

impl From<&str> for ShardId {
    fn from(name: &str) -> Self {
        ShardId::Name(name.into())
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ShardId::Number(number) => number.fmt(f),
            ShardId::Name(name) => name.fmt(f),
        }
    }
}

/// Checks the name of a shard, a member or an application version. Control characters aren't allowed, because
/// names appear in logs, terminals and environment variables.
pub(super) fn check_name(name: &str) -> Result<(), ShardsRefusal> {
    let is_valid = (1..=NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control);
    if is_valid { Ok(()) } else { Err(ShardsRefusal::BadName) }
}

/// Returns the shard that `key` belongs to when there are `count` numbered shards. If `count` is `None`, the
/// shards are named, and the key is the shard's name.
pub(super) fn locate(count: Option<u32>, key: &[u8]) -> Option<ShardId> {
    match count {
        Some(count) => jump(fnv_1a(key), count).map(ShardId::Number),
        None => str::from_utf8(key).ok().map(ShardId::from),
    }
}

/// Returns the rank that decides whether `member` gets an extra shard when the shards don't divide evenly.
///
/// The hash includes the path, so that the same members don't get the extra shards of every resource.
pub(super) fn rank_of(path: &str, member: &str) -> u64 {
    // The last bytes of the input have little effect on the high bits of FNV-1a, so mix the result with
    // SplitMix64's finalizer.
    let hash = fnv_1a([path, member].join("\0").as_bytes());
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

fn fnv_1a(key: &[u8]) -> u64 {
    key.iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// Computes the jump consistent hash. When `count` grows, a key either keeps its shard or moves to a new one.
fn jump(mut hash: u64, count: u32) -> Option<u32> {
    let mut shard = None;
    let mut next = 0;
    while next < u64::from(count) {
        shard = Some(next as u32);
        hash = hash.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        next = ((next + 1) as f64 * ((1u64 << 31) as f64 / ((hash >> 33) + 1) as f64)) as u64;
    }
    shard
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_are_the_published_ones() {
        assert_eq!([fnv_1a(b""), fnv_1a(b"a")], [0xcbf2_9ce4_8422_2325, 0xaf63_dc4c_8601_ec8c]);
        assert_eq!([jump(42, 57), jump(0xdead_10cc, 666), jump(256, 1_024)], [43, 361, 520].map(Some));
        assert_eq!(Layout::from(16).shard_of("order-4711"), Some(ShardId::Number(12)));
        assert_eq!(Layout::from(0).shard_of("key"), None);
    }

    #[test]
    fn similar_keys_spread_evenly_and_move_only_to_new_shards() {
        let mut keys_of = [0; 16];
        for key in (0..16_000).map(|number| format!("user-{number}")) {
            let [before, after] = [16, 20].map(|count| jump(fnv_1a(key.as_bytes()), count).unwrap());
            assert!(after == before || after >= 16, "{key}");
            keys_of[before as usize] += 1;
        }
        assert!(keys_of.iter().all(|keys| (880..1_120).contains(keys)), "{keys_of:?}");
    }

    #[test]
    fn layouts_have_limits() {
        let long_names = |count| Layout::names((0..count).map(|number| format!("{number:0NAME_BYTES$}")));
        for (layout, expected) in [
            (Layout::from(0), Err(ShardsRefusal::BadCount)),
            (Layout::from(MOST_SHARDS), Ok(())),
            (Layout::from(MOST_SHARDS + 1), Err(ShardsRefusal::BadCount)),
            (long_names(0), Ok(())),
            (long_names(LAYOUT_BYTES / NAME_BYTES), Ok(())),
            (long_names(LAYOUT_BYTES / NAME_BYTES + 1), Err(ShardsRefusal::TooManyNames)),
            (Layout::names([""]), Err(ShardsRefusal::BadName)),
            (Layout::names(["a\0"]), Err(ShardsRefusal::BadName)),
            (Layout::names(["a".repeat(NAME_BYTES + 1)]), Err(ShardsRefusal::BadName)),
        ] {
            assert_eq!(layout.check(), expected);
        }
    }
}
