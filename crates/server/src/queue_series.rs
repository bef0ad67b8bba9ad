//! Stores the gauges and counters of task queues.
//!
//! The `metrics` crate has no way to remove a series, but applications create and delete queues all the time.
//! When Atomix serves `/metrics` itself, it therefore keeps these gauges out of the process's recorder and adds
//! them to each response, so that a deleted queue leaves nothing behind. When the application has its own
//! recorder, the gauges go there, and those of a deleted queue are set to zero.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use atomix_session::QueueGauges;
use metrics::{Counter, Gauge, Label, Recorder};

use crate::journal_meters::JournalSeries;

type Reading = fn(&QueueGauges) -> f64;

const GAUGES: [(&str, &str, Reading); 4] = [
    ("atomix_queue_waiting_tasks", "Tasks that are waiting, including delayed tasks.", |queue| {
        queue.waiting as f64
    }),
    (
        "atomix_queue_oldest_task_seconds",
        "How long the oldest waiting task has been ready to run.",
        |queue| queue.longest_wait.as_secs_f64(),
    ),
    ("atomix_queue_running_tasks", "Tasks that workers are currently processing.", |queue| {
        queue.running as f64
    }),
    (
        "atomix_queue_dead_tasks",
        "Number of dead tasks (tasks that used up their attempts or failed permanently).",
        |queue| queue.dead as f64,
    ),
];

/// The counters, in the order of [`QueueGauges::counts`].
const COUNTERS: [(&str, &str); 4] = [
    ("atomix_queue_completed_tasks_total", "Tasks that workers completed."),
    (
        "atomix_queue_failed_attempts_total",
        "Attempts that failed, timed out or ended in a crash. Runs that don't use up an attempt aren't \
         counted.",
    ),
    ("atomix_queue_dead_lettered_tasks_total", "Tasks that became dead."),
    ("atomix_queue_canceled_tasks_total", "Tasks that were canceled, aborted or cleared."),
];

/// Holds the gauges of the task queues and journals that currently exist, so that an exporter can collect them on every
/// scrape.
#[derive(Debug, Default)]
pub struct QueueExport {
    is_enabled: AtomicBool,
    queues: Mutex<Vec<Weak<Exported>>>,
    journals: Mutex<Vec<Weak<JournalSeries>>>,
}

#[derive(Debug)]
pub(crate) struct Exported {
    labels: Vec<Label>,
    pub(crate) latest: Mutex<QueueGauges>,
}

impl QueueExport {
    /// Returns the export that all servers in this process share.
    #[must_use]
    pub fn global() -> &'static Self {
        static GLOBAL: QueueExport = QueueExport {
            is_enabled: AtomicBool::new(false),
            queues: Mutex::new(Vec::new()),
            journals: Mutex::new(Vec::new()),
        };
        &GLOBAL
    }

    /// Makes servers publish the gauges of new queues here instead of in the process's recorder.
    pub fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    pub(crate) fn add_journals(&self, series: &Arc<JournalSeries>) {
        let mut journals = lock(&self.journals);
        journals.retain(|series| series.strong_count() > 0);
        journals.push(Arc::downgrade(series));
    }

    /// Copies the current gauges to `recorder`, which you should discard after one scrape.
    pub fn record_into(&self, recorder: &dyn Recorder) {
        let queues = Vec::from_iter(lock(&self.queues).iter().filter_map(Weak::upgrade));
        let journals = Vec::from_iter(lock(&self.journals).iter().filter_map(Weak::upgrade));
        metrics::with_local_recorder(recorder, || {
            journals.iter().for_each(|series| series.record());
            for queue in queues {
                let latest = *lock(&queue.latest);
                Handles::register(&queue.labels).update(&latest);
            }
        });
    }
}

/// The gauges for one value of the `path` label. Dropping this value removes the gauges from `QueueExport`.
/// If they are in the application's recorder instead, it sets them to zero.
pub(crate) enum QueueSeries {
    Exported(Arc<Exported>),
    Recorded(Handles),
}

impl QueueSeries {
    pub(crate) fn new(export: &QueueExport, labels: Vec<Label>, queue: &QueueGauges) -> Self {
        if !export.is_enabled() {
            let handles = Handles::register(&labels);
            handles.update(queue);
            return QueueSeries::Recorded(handles);
        }
        let exported = Arc::new(Exported { labels, latest: Mutex::new(*queue) });
        let mut queues = lock(&export.queues);
        queues.retain(|queue| queue.strong_count() > 0);
        queues.push(Arc::downgrade(&exported));
        QueueSeries::Exported(exported)
    }

    /// Sets the gauges, and adds `queue.counts` to the counters.
    pub(crate) fn update(&self, queue: &QueueGauges) {
        match self {
            QueueSeries::Exported(exported) => {
                let mut latest = lock(&exported.latest);
                *latest = QueueGauges { counts: sum_of(latest.counts, queue.counts), ..*queue };
            }
            QueueSeries::Recorded(handles) => handles.update(queue),
        }
    }
}

impl Drop for QueueSeries {
    fn drop(&mut self) {
        self.update(&QueueGauges::default());
    }
}

/// One queue's series in a recorder.
pub(crate) struct Handles {
    gauges: [Gauge; 4],
    counters: [Counter; 4],
}

impl Handles {
    fn register(labels: &[Label]) -> Self {
        let gauges = GAUGES.map(|(name, help, _)| {
            metrics::describe_gauge!(name, help);
            metrics::gauge!(name, labels.to_vec())
        });
        let counters = COUNTERS.map(|(name, help)| {
            metrics::describe_counter!(name, help);
            metrics::counter!(name, labels.to_vec())
        });
        Handles { gauges, counters }
    }

    fn update(&self, queue: &QueueGauges) {
        for (gauge, (_, _, read)) in self.gauges.iter().zip(GAUGES) {
            gauge.set(read(queue));
        }
        for (counter, count) in self.counters.iter().zip(queue.counts) {
            counter.increment(count);
        }
    }
}

pub(crate) fn sum_of(first: [u64; 4], second: [u64; 4]) -> [u64; 4] {
    std::array::from_fn(|at| first[at] + second[at])
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
