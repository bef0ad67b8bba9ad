//! A write that returns the new version, which the HTTP gateway needs for its `ETag` header.

use atomix_resource::Version;
use atomix_resource::encoding::Any;

use super::{DistributedValue, encoded};
use crate::value::ValueError;
use crate::value::op::When;

/// Writes the value if the condition `when` holds. Pass `Some` to store a new value, or `None` to remove the
/// current one.
///
/// Returns the version of the write and whether a value was previously set, or `None` if the condition didn't
/// hold. The HTTP gateway uses the version as an `ETag`.
///
/// # Errors
/// Fails for the same reasons as [`DistributedValue::set`].
pub async fn write_versioned(
    variable: &DistributedValue<Any>,
    value: Option<&Any>,
    when: When,
) -> Result<Option<(Version, bool)>, ValueError> {
    let value = value.map_or(Ok(None), |value| encoded::<Any, Any>(&variable.handle, value));
    let (index, written) = variable.write(value, when).await?;
    Ok(written.is_done.then(|| (index.into(), written.before.is_some())))
}
