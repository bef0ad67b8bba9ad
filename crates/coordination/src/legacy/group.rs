//! Group support for servers that run Atomix 0.1.1 or older.
//!
//! These servers don't support `Report`, so a member keeps resending its report until the upgrade is
//! finished.

use std::time::Duration;

use atomix_resource::Session;

const UPGRADE_PAUSE: Duration = Duration::from_secs(10);

/// Waits before the member sends its report again.
pub(crate) fn pause_reports(session: &dyn Session) -> impl Future<Output = ()> + Send {
    session.sleep_until(session.now() + UPGRADE_PAUSE)
}
