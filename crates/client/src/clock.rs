//! The boot clock, which is monotonic and counts the time during which the machine was suspended.

use std::time::Duration;

use async_trait::async_trait;
use atomix_protocol::LocalTime;
use atomix_session::Clock;
use tokio::runtime::Handle;

#[cfg(unix)]
fn since_boot() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    // On macOS, this clock continues while the machine sleeps.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    // The reading is positive, because the clock counts from boot.
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// On Windows, [`std::time::Instant`] continues while the machine sleeps.
#[cfg(not(unix))]
fn since_boot() -> Duration {
    static FIRST: std::sync::LazyLock<std::time::Instant> = std::sync::LazyLock::new(std::time::Instant::now);
    FIRST.elapsed()
}

/// The boot clock, with the runtime whose timers wait for it.
#[derive(Clone, Debug)]
pub(crate) struct BootClock(pub(crate) Handle);

#[async_trait]
impl Clock for BootClock {
    fn now(&self) -> LocalTime {
        LocalTime::ZERO + since_boot()
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        // The runtime's clock may stand still during a suspend, so the deadline is checked again.
        loop {
            let left = deadline.since(self.now());
            if left.is_zero() {
                return;
            }
            let sleep = {
                let _runtime = self.0.enter();
                tokio::time::sleep(left)
            };
            sleep.await;
        }
    }
}
