//! Frozen code that exists only for compatibility with older releases.

use atomix_protocol::setup::Setup;

/// Corrects the version that a 0.1.2 server reports.
///
/// Every release up to 0.1.2 reports its version as 0.1.0. The two older releases never send a `Setup`, so
/// one that says 0.1.0 must come from 0.1.2.
pub(crate) fn correct_version(setup: &mut Setup) {
    if setup.version == "0.1.0" {
        setup.version = "0.1.2".into();
    }
}
