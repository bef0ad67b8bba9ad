//! The futures of a member's tasks, and the drivers that poll them.
//!
//! The future of `serve` is the first driver. If a handler blocks its thread, a further driver polls the
//! other tasks meanwhile.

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

/// What the drivers and the event sink share.
///
/// The sink and wakers take the lock while the session holds its own. So no future is polled or dropped with
/// the lock held.
pub(super) struct Pool {
    state: Mutex<State>,
    /// Signals that a driver has something to do.
    changed: watch::Sender<()>,
}

pub(super) struct State {
    pub(super) schedule: Schedule,
    slots: BTreeMap<Index, Slot>,
    /// The slots to poll, in order.
    woken: VecDeque<Index>,
    /// Whether the member serves no more in this session.
    pub(super) is_over: bool,
    pub(super) drivers: usize,
    /// Number of drivers that are in a poll.
    pub(super) polling: usize,
    /// Number of polls that have begun.
    pub(super) polls: u64,
}

/// The outcome of [`Pool::poll_next`].
pub(super) enum Step {
    /// No work is woken.
    Idle,
    Polled,
    /// The work has woken itself, to let the runtime poll its other tasks.
    Yielded,
}

struct Slot {
    /// `None` while a driver polls it.
    work: Option<Work<()>>,
    waker: Waker,
    is_woken: bool,
}

impl State {
    /// Returns the tasks that a driver polls right now.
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

    /// Takes the next work to poll.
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

    /// Changes the state, and wakes the drivers.
    pub(super) fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.send_replace(());
    }

    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Runs `work` under the name of a task. Drops the earlier work of that name.
    pub(super) fn put(self: &Arc<Self>, task: Index, work: Work<()>) {
        let waker = Waker::from(Arc::new(SlotWaker { pool: self.clone(), task }));
        let slot = Slot { work: Some(work), waker, is_woken: false };
        let mut state = self.lock();
        let earlier = if state.is_over { Some(slot) } else { state.slots.insert(task, slot) };
        state.wake(task);
        drop(state);
        discard(earlier.and_then(|earlier| earlier.work));
    }

    /// Polls the next woken work.
    pub(super) fn poll_next(&self) -> Step {
        let Some((task, mut work, waker)) = self.lock().take_woken() else { return Step::Idle };
        let is_done = work.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        let mut work = Some(work);
        let mut step = Step::Polled;
        let mut state = self.lock();
        state.polling -= 1;
        // Another driver may have replaced the work meanwhile.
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

    /// Drops all work, and ends the drivers.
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

/// Drops work. A panic in a destructor of the program concerns only that task.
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
