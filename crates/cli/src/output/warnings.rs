//! Warnings about settings.

use std::sync::Once;

use atomix_service::internal::variables::{self, Reader};

use super::stderr;

/// Warns about environment variables that look like settings but have no effect. Only the first call prints
/// anything.
pub(crate) fn warn_of_variables(reader: Reader) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| tell(variables::warnings(reader)));
}

pub(crate) fn tell(warnings: Vec<String>) {
    for warning in warnings {
        stderr::tell(format_args!("warning: {warning}"));
    }
    stderr::flush();
}
