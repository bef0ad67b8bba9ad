//! Timers that run on a dedicated thread, so that they fire even while the async runtime is stalled (L2).
//!
//! An *alarm* wakes one task at a deadline on the host's clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::task::Waker;

use atomix_host::{Blocking, Host, Step};
use atomix_protocol::LocalTime;
use parking_lot::Mutex;
use tracing::warn;

/// The alarms of every host that has clients. A process can have thousands of clients, so all clients of a
/// host share one thread.
static ALL: Mutex<Vec<Weak<Alarms>>> = Mutex::new(Vec::new());

/// The alarms of one host. Setting the first alarm starts their thread, and dropping this value stops it.
pub(crate) struct Alarms {
    host: Arc<dyn Host>,
    table: Arc<Mutex<Table>>,
}

#[derive(Default)]
struct Table {
    /// The pending alarms, keyed by deadline and by a unique number that breaks ties.
    wakers: BTreeMap<(LocalTime, u64), Waker>,
    last_number: u64,
    /// Wakes the alarm thread. `None` until the thread has started.
    thread: Option<Waker>,
    /// The time when the alarm thread is next due to run, or `None` if it sleeps until it is woken.
    next_step: Option<LocalTime>,
    has_warned: bool,
    is_closed: bool,
}

impl Alarms {
    /// Returns the alarms that all clients of this host share.
    pub(crate) fn of(host: &Arc<dyn Host>) -> Arc<Self> {
        let mut all = ALL.lock();
        all.retain(|alarms| alarms.strong_count() > 0);
        let known = all.iter().filter_map(Weak::upgrade).find(|alarms| Arc::ptr_eq(&alarms.host, host));
        known.unwrap_or_else(|| {
            let alarms = Arc::new(Alarms { host: host.clone(), table: Arc::default() });
            all.push(Arc::downgrade(&alarms));
            alarms
        })
    }

    /// Wakes `waker` when the host's clock reaches `deadline`, unless the returned alarm is dropped first.
    pub(crate) fn set(&self, deadline: LocalTime, waker: &Waker) -> Alarm<'_> {
        let mut table = self.table.lock();
        table.last_number += 1;
        let key = (deadline, table.last_number);
        table.wakers.insert(key, waker.clone());
        if table.next_step.is_none_or(|next_step| deadline < next_step) {
            table.next_step = Some(deadline);
            self.wake_thread(&mut table);
        }
        Alarm { table: &self.table, key, waker: waker.clone() }
    }

    fn wake_thread(&self, table: &mut Table) {
        if let Some(thread) = &table.thread {
            return thread.wake_by_ref();
        }
        let ringer = AlarmThread { host: self.host.clone(), table: self.table.clone() };
        match self.host.spawn("atomix-alarms", Box::new(ringer)) {
            Ok(thread) => table.thread = Some(thread),
            Err(error) => {
                // Make the next call to `set` try to start the thread again.
                table.next_step = None;
                if !std::mem::replace(&mut table.has_warned, true) {
                    warn!(%error,
                        "can't start a timer thread, so `lost()` may resolve late if the async runtime \
                         stalls");
                }
            }
        }
    }
}

impl Drop for Alarms {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        table.is_closed = true;
        if let Some(thread) = table.thread.take() {
            thread.wake();
        }
    }
}

/// A pending alarm. Dropping this value cancels the alarm.
pub(crate) struct Alarm<'a> {
    table: &'a Mutex<Table>,
    key: (LocalTime, u64),
    waker: Waker,
}

impl Alarm<'_> {
    /// Returns whether this alarm wakes the same task as `waker`.
    pub(crate) fn will_wake(&self, waker: &Waker) -> bool {
        self.waker.will_wake(waker)
    }
}

impl Drop for Alarm<'_> {
    fn drop(&mut self) {
        // This drops the table's copy of the waker while the table is locked. That is safe because
        // `self.waker` still refers to the same task, so the task can't be freed here.
        self.table.lock().wakers.remove(&self.key);
    }
}

/// The body of the alarm thread. Each step fires the alarms that are due, and then waits for the next one.
struct AlarmThread {
    host: Arc<dyn Host>,
    table: Arc<Mutex<Table>>,
}

impl Blocking for AlarmThread {
    fn step(&mut self) -> Step {
        let now = self.host.now();
        let mut table = self.table.lock();
        if table.is_closed {
            return Step::End;
        }
        let due: Vec<_> = table.wakers.extract_if(..=(now, u64::MAX), |_, _| true).collect();
        let next_step = table.wakers.keys().next().map(|(deadline, _)| *deadline);
        table.next_step = next_step;
        // Unlock the table first, because a waker may run code that sets another alarm.
        drop(table);
        for (_, waker) in due {
            waker.wake();
        }
        Step::Wait(next_step.map(|next_step| next_step.since(now)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::Wake;
    use std::time::Duration;

    use atomix_host::System;

    use super::*;

    struct ChannelWaker(mpsc::Sender<u32>, u32);

    impl Wake for ChannelWaker {
        fn wake(self: Arc<Self>) {
            let _ = self.0.send(self.1);
        }
    }

    #[test]
    fn an_earlier_alarm_overtakes_and_a_dropped_one_is_forgotten() {
        let host: Arc<dyn Host> = Arc::new(System);
        let alarms = Alarms::of(&host);
        let (sender, rung) = mpsc::channel();
        let set = |number, after| {
            let deadline = host.now() + after;
            (alarms.set(deadline, &Arc::new(ChannelWaker(sender.clone(), number)).into()), deadline)
        };
        let late = set(0, Duration::from_secs(3_600));
        for number in 1..4 {
            let (_alarm, deadline) = set(number, Duration::from_millis(5));
            assert_eq!(rung.recv_timeout(Duration::from_secs(60)), Ok(number));
            assert!(host.now() >= deadline);
        }
        drop(late);
        assert!(alarms.table.lock().wakers.is_empty());
    }

    #[test]
    fn the_clients_of_a_host_share_a_thread_that_ends_with_the_last_one() {
        let host: Arc<dyn Host> = Arc::new(System);
        let (first, second) = (Alarms::of(&host), Alarms::of(&host));
        assert!(Arc::ptr_eq(&first, &second));
        let mut ringer = AlarmThread { host, table: first.table.clone() };
        drop(first);
        assert_eq!(ringer.step(), Step::Wait(None));
        drop(second);
        assert_eq!(ringer.step(), Step::End);
    }
}
