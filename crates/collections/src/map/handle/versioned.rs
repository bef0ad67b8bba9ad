//! Writes and range reads that also return entry versions, which the HTTP gateway uses as `ETag`s.

use atomix_resource::encoding::Any;
use atomix_resource::{Version, Versioned};

use super::DistributedMap;
use super::range::{Entries, KeyRange};
use super::read::read_pair;
use crate::map::MapError;
use crate::map::table::op::When;

/// Writes to `key` if the condition `when` holds. Pass `Some` to store a value, or `None` to remove the key.
///
/// Returns the version of the write and whether the key previously existed, or `None` if the condition didn't
/// hold. The HTTP gateway uses the version as an `ETag`.
///
/// # Errors
/// Fails for the same reasons as [`DistributedMap::put`].
pub async fn write_versioned(
    map: &DistributedMap<Any, Any>,
    key: &Any,
    value: Option<&Any>,
    when: When,
) -> Result<Option<(Version, bool)>, MapError> {
    let write = match value {
        Some(value) => map.submit_write(key, value, when)?,
        None => map.unset(key, when)?,
    };
    let (index, written) = write.reply.await?;
    Ok(written.done.then(|| (index.into(), written.before.is_some())))
}

/// Returns a stream of the entries whose keys are in the given range, each with its version. See
/// [`DistributedMap::range`] for details.
pub fn range_versioned(
    map: &DistributedMap<Any, Any>,
    keys: impl KeyRange,
) -> Entries<(Any, Versioned<Any>)> {
    map.of_span(keys.span(), |encoding, key, entry| {
        let (key, value) = read_pair(encoding, key, entry)?;
        Ok((key, Versioned { value, version: entry.version.into() }))
    })
}
