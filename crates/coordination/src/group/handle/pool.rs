//! A small executor for the tasks that a member is running.
//!
//! The pool stores the tasks' futures, and *drivers* poll them. Normally, the only driver is the future that
//! `serve` returns. If a handler blocks that driver's thread, an additional driver polls the other tasks in
//! the meantime.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use atomix_resource::Index;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::schedule::Schedule;

pub(super) type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The futures of a member's tasks, and the schedule that decides when they start. The pool is shared between
/// the code that polls the futures (the drivers) and the code that receives the group's events.
///
/// The sink and the wakers lock the pool while the session holds its own lock. Polling or dropping a future
/// can call into the session, so doing either while the pool is locked could deadlock.
pub(super) struct Pool {
    state: Mutex<State>,
    /// Wakes the drivers when there may be something for them to do.
    changed: watch::Sender<()>,
}

pub(super) struct State {
    pub(super) schedule: Schedule,
    slots: BTreeMap<Index, Slot>,
    /// The tasks that were woken and need to be polled, in order.
    woken: VecDeque<Index>,
    /// Whether the member has stopped serving tasks in this session.
    pub(super) is_over: bool,
    pub(super) drivers: usize,
    /// The number of drivers that are currently polling a future.
    pub(super) polling: usize,
    /// The total number of polls started. If this stops growing while every driver is in a poll, all drivers
    /// are blocked.
    pub(super) polls: u64,
}

/// The outcome of [`Pool::poll_next`].
pub(super) enum Step {
    /// No future needed to be polled.
    Idle,
    Polled,
    /// The future yielded by waking itself while it was being polled. The driver should yield to the runtime
    /// too.
    Yielded,
}

struct Slot {
    /// The task's future, or `None` while a driver is polling it.
    work: Option<Work<()>>,
    waker: Waker,
    is_woken: bool,
}

impl State {
    /// Returns the tasks that are being polled right now.
    pub(super) fn polled(&self) -> Vec<Index> {
        self.slots.iter().filter(|(_, slot)| slot.work.is_none()).map(|(task, _)| *task).collect()
    }

    fn wake(&mut self, task: Index) {
        if let Some(slot) = self.slots.get_mut(&task).filter(|slot| !slot.is_woken) {
            slot.is_woken = true;
            if slot.work.is_some() {
                self.woken.push_back(task);
            }
        }
    }

    /// Takes the next woken future out of its slot so that the caller can poll it without holding the lock.
    fn take_woken(&mut self) -> Option<(Index, Work<()>, Waker)> {
        while let Some(task) = self.woken.pop_front() {
            if let Some(slot) = self.slots.get_mut(&task)
                && let Some(work) = slot.work.take()
            {
                slot.is_woken = false;
                self.polling += 1;
                self.polls += 1;
                return Some((task, work, slot.waker.clone()));
            }
        }
        None
    }
}

impl Pool {
    pub(super) fn new(schedule: Schedule) -> Arc<Self> {
        let slots = BTreeMap::new();
        let woken = VecDeque::new();
        let state = State { schedule, slots, woken, is_over: false, drivers: 1, polling: 0, polls: 0 };
        Arc::new(Pool { state: Mutex::new(state), changed: watch::Sender::new(()) })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Applies `change` to the state and wakes the drivers.
    pub(super) fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.send_replace(());
    }

    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Stores `work` as the future for `task` and queues it for polling. Any previous future for that task is
    /// dropped.
    pub(super) fn put(self: &Arc<Self>, task: Index, work: Work<()>) {
        let waker = Waker::from(Arc::new(SlotWaker { pool: self.clone(), task }));
        let slot = Slot { work: Some(work), waker, is_woken: false };
        let mut state = self.lock();
        let earlier = if state.is_over { Some(slot) } else { state.slots.insert(task, slot) };
        state.wake(task);
        drop(state);
        discard(earlier.and_then(|earlier| earlier.work));
    }

    /// Polls the next woken future once.
    pub(super) fn poll_next(&self) -> Step {
        let Some((task, mut work, waker)) = self.lock().take_woken() else { return Step::Idle };
        let is_done = work.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        let mut work = Some(work);
        let mut step = Step::Polled;
        let mut state = self.lock();
        state.polling -= 1;
        // Another driver may have replaced this task's future while we were polling it. Compare the wakers to
        // check that the slot still belongs to the future that we polled.
        if let Some(slot) = state.slots.get_mut(&task).filter(|slot| slot.waker.data() == waker.data()) {
            if is_done {
                state.slots.remove(&task);
                state.schedule.ended(task);
            } else {
                slot.work = work.take();
                if slot.is_woken {
                    state.woken.push_back(task);
                    step = Step::Yielded;
                }
            }
        }
        drop(state);
        discard(work);
        step
    }

    /// Drops all futures and tells the drivers to stop.
    pub(super) fn close(&self) {
        let mut slots = BTreeMap::new();
        self.update(|state| {
            state.is_over = true;
            slots = std::mem::take(&mut state.slots);
        });
        for slot in slots.into_values() {
            discard(slot.work);
        }
    }
}

/// Drops a future, catching any panic from the application's destructors so that other tasks aren't affected.
fn discard(work: Option<Work<()>>) {
    let _ = catch_unwind(AssertUnwindSafe(|| drop(work)));
}

struct SlotWaker {
    pool: Arc<Pool>,
    task: Index,
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.pool.update(|state| state.wake(self.task));
    }
}
