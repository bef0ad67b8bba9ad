//! Detects periods during which the machine was paused and its boot clock may have stopped.
//!
//! A paused virtual machine can't notice the pause, because its clocks stop too. When the wall clock is
//! corrected afterward, that clock jumps ahead of the boot clock by the length of the pause. The VM
//! generation ID can't be used instead, because it changes when a machine is restored or cloned, but not when
//! it is paused.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::sync::watch;

/// The total time for which the boot clock may have been stopped since the first call to `Jumps::watch`.
/// Receivers are also notified when the machine resumes from a suspend, but time spent suspended isn't added
/// to the total.
static MISSED: OnceLock<watch::Sender<Duration>> = OnceLock::new();

/// Reports forward jumps of the wall clock, which can mean that the machine's boot clock missed some time.
///
/// A paused virtual machine can't notice the pause, because its clocks stop too. When its wall clock is
/// corrected afterward, the size of the jump shows how long the pause was. Only jumps that happen after this
/// value was created are reported.
#[derive(Clone, Debug)]
pub struct Jumps {
    missed: watch::Receiver<Duration>,
    seen: Duration,
}

impl Jumps {
    /// Starts watching the system's wall clock. Jumps are only detected on Linux.
    pub(crate) fn watch() -> Self {
        let missed = MISSED.get_or_init(|| {
            let missed = watch::Sender::new(Duration::ZERO);
            #[cfg(target_os = "linux")]
            linux::watch(missed.clone());
            missed
        });
        Jumps::new(missed.subscribe())
    }

    /// Creates a `Jumps` from a channel that carries the total time missed so far.
    ///
    /// The total must never decrease. No more jumps are reported after the channel's sender is dropped.
    #[must_use]
    pub fn new(missed: watch::Receiver<Duration>) -> Self {
        let seen = *missed.borrow();
        Jumps { missed, seen }
    }

    /// Waits for the next jump, and returns how much time the boot clock may have missed.
    ///
    /// This method is cancel safe.
    pub async fn next(&mut self) -> Duration {
        if self.missed.changed().await.is_err() {
            std::future::pending().await
        }
        let all = *self.missed.borrow();
        all.saturating_sub(std::mem::replace(&mut self.seen, all))
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::os::fd::OwnedFd;
    use std::thread;
    use std::time::Duration;

    use rustix::io::{self, Errno};
    use rustix::time::{
        ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
        timerfd_create, timerfd_settime,
    };
    use tokio::sync::watch;

    /// Starts a thread that adds each forward jump to `missed`. A task wouldn't do, because the application's
    /// runtime may not have I/O enabled.
    pub(super) fn watch(missed: watch::Sender<Duration>) {
        let wait = move || {
            let Ok(timer) = timerfd_create(TimerfdClockId::Realtime, TimerfdFlags::CLOEXEC) else { return };
            let mut before = ahead();
            // The timer is set so far ahead that it never fires. The kernel cancels it when the wall clock is
            // set, and when the machine resumes from a suspend.
            while arm(&timer).is_ok() && io::read(&timer, &mut [0; 8]) == Err(Errno::CANCELED) {
                let now = ahead();
                missed.send_modify(|missed| *missed += now.saturating_sub(before));
                before = now;
            }
        };
        // If the thread can't start, no jumps are detected, as on other systems.
        let _ = thread::Builder::new().name("atomix-clock".into()).spawn(wait);
    }

    fn arm(timer: &OwnedFd) -> io::Result<()> {
        let flags = TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET;
        let once = Timespec { tv_sec: 0, tv_nsec: 0 };
        let never = Timespec { tv_sec: 1 << 32, tv_nsec: 0 };
        timerfd_settime(timer, flags, &Itimerspec { it_interval: once, it_value: never }).map(drop)
    }

    /// Returns how far the wall clock is ahead of the boot clock.
    fn ahead() -> Duration {
        let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
        read(ClockId::Realtime).saturating_sub(read(ClockId::Boottime))
    }
}
