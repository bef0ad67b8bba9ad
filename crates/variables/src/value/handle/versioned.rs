//! A write that returns its version, for gateways. HTTP needs it for its `ETag`.

use atomix_resource::Version;
use atomix_resource::encoding::Any;

use super::{DistributedValue, encoded};
use crate::value::ValueError;
use crate::value::op::When;

/// Sets or removes the value. Returns the version of the write, and whether there was a value before. `None`
/// if the value was not as `when` demands.
///
/// # Errors
/// The same as for [`DistributedValue::set`].
pub async fn write_versioned(
    variable: &DistributedValue<Any>,
    value: Option<&Any>,
    when: When,
) -> Result<Option<(Version, bool)>, ValueError> {
    let value = value.map_or(Ok(None), |value| encoded::<Any, Any>(&variable.handle, value));
    let (index, written) = variable.write(value, when).await?;
    Ok(written.is_done.then(|| (index.into(), written.before.is_some())))
}
