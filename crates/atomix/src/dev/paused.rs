//! The `Host` for a cluster that runs on tokio's paused clock.

use std::io;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use atomix_host::{Blocking, Host, Jumps, LocalTime, Step, System};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

/// The date at boot, in Unix time (2027-01-15 08:00:00 UTC). The real date would give every run of a test
/// different IDs and fencing tokens. This one starts them above 2^32, as in production (L33).
const BOOT_DATE: Duration = Duration::from_secs(1_800_000_000);

/// A host that reads the time from a tokio runtime, and runs blocking work as tasks on that runtime.
///
/// If the work ran on real threads, the runtime would be idle during a disk write, and its paused clock would
/// jump ahead to the next timeout.
#[derive(Debug)]
pub(super) struct PausedHost {
    runtime: Handle,
    boot: Instant,
}

impl PausedHost {
    pub(super) fn new() -> Self {
        PausedHost { runtime: Handle::current(), boot: Instant::now() }
    }
}

impl Host for PausedHost {
    fn now(&self) -> LocalTime {
        // Enter the runtime to read its clock, because the application may check a guard from any thread.
        let _runtime = self.runtime.enter();
        LocalTime::ZERO + self.boot.elapsed()
    }

    fn wall_clock(&self) -> Option<SystemTime> {
        Some(UNIX_EPOCH + BOOT_DATE + self.now().since(LocalTime::ZERO))
    }

    fn jumps(&self) -> Jumps {
        Jumps::new(watch::channel(Duration::ZERO).1)
    }

    fn random(&self) -> io::Result<u64> {
        System.random()
    }

    fn program(&self) -> u64 {
        // Any constant works as the program ID, because all servers run in this process.
        1
    }

    fn introduction(&self) -> atomix_host::Introduction {
        System.introduction()
    }

    fn spawn(&self, _name: &str, mut work: Box<dyn Blocking>) -> io::Result<Waker> {
        let alarm = Arc::new(Alarm(Notify::new()));
        let waker = Waker::from(alarm.clone());
        self.runtime.spawn(async move {
            loop {
                match work.step() {
                    Step::Again => yield_now().await,
                    Step::Wait(None) => alarm.0.notified().await,
                    Step::Wait(Some(time)) => _ = timeout(time, alarm.0.notified()).await,
                    Step::End => return,
                }
            }
        });
        Ok(waker)
    }
}

struct Alarm(Notify);

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
