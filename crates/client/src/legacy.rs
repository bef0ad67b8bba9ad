//! Frozen code that only earlier releases need.

use atomix_protocol::setup::Setup;

/// Corrects the version that a server of 0.1.2 reports. All releases up to 0.1.2 call themselves 0.1.0, but the
/// two earlier ones send no setup.
pub(crate) fn correct_version(setup: &mut Setup) {
    if setup.version == "0.1.0" {
        setup.version = "0.1.2".into();
    }
}
