//! Runs servers on tokio's paused clock.

use std::io;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use atomix_host::{Blocking, Host, Jumps, LocalTime, Step, System};
use tokio::sync::{Notify, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

/// A host that runs the disk's work as tasks. With threads, the clock would jump ahead during each write.
#[derive(Debug)]
pub(crate) struct PausedHost {
    pub(crate) boot: Instant,
}

impl Host for PausedHost {
    fn now(&self) -> LocalTime {
        LocalTime::ZERO + self.boot.elapsed()
    }

    fn jumps(&self) -> Jumps {
        Jumps::new(watch::channel(Duration::ZERO).1)
    }

    fn random(&self) -> io::Result<u64> {
        System.random()
    }

    fn program(&self) -> u64 {
        1
    }

    fn spawn(&self, _: &str, mut work: Box<dyn Blocking>) -> io::Result<Waker> {
        let alarm = Arc::new(Alarm(Notify::new()));
        let waker = Waker::from(alarm.clone());
        tokio::spawn(async move {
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
