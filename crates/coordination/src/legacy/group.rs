//! Groups at servers up to 0.1.1, which lack `Report`. A member repeats its report until the upgrade is final.

use std::time::Duration;

use atomix_resource::Session;

const UPGRADE_PAUSE: Duration = Duration::from_secs(10);

/// Waits before the member sends its report again.
pub(crate) fn pause_reports(session: &dyn Session) -> impl Future<Output = ()> + Send {
    session.sleep_until(session.now() + UPGRADE_PAUSE)
}
