//! The gauges of task queues. Their number is bounded, and so is the work in each second.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use atomix_engine::Engine;
use atomix_protocol::{ClusterTime, LocalTime};
use atomix_session::{QueueGauges, QueuePage};
use metrics::{Gauge, Label};

use crate::meters::{MAX_PATHS, path_label};

/// The label of the queues that have no series of their own. No path is like it.
const OTHERS: &str = "others";

/// Minimum time between two pages.
const INTERVAL: Duration = Duration::from_millis(250);

type Reading = fn(&QueueGauges) -> f64;

const GAUGES: [(&str, &str, Reading); 4] = [
    ("atomix_queue_waiting_tasks", "Tasks that wait, including delayed ones.", |queue| queue.waiting as f64),
    ("atomix_queue_oldest_task_seconds", "How long the oldest waiting task has been due.", |queue| {
        queue.longest_wait.as_secs_f64()
    }),
    ("atomix_queue_running_tasks", "Tasks that workers have.", |queue| queue.running as f64),
    ("atomix_queue_dead_tasks", "Tasks that have failed for good.", |queue| queue.dead as f64),
];

/// Visits all queues, one page at a time.
pub(crate) struct QueueMeters {
    server: Label,
    /// The series of the first queues, and of [`OTHERS`]. A recorder can't forget a series, so none is replaced.
    series: BTreeMap<Arc<str>, [Gauge; 4]>,
    /// The path behind which the visit goes on.
    after: Arc<str>,
    next_page_at: LocalTime,
    /// The queues with a series that this visit has found.
    found: BTreeSet<Arc<str>>,
    /// The sum of the other ones.
    others: Option<QueueGauges>,
    /// The time of the last applied entry, and when this server first saw it.
    applied: (ClusterTime, LocalTime),
}

impl QueueMeters {
    pub(crate) fn new(server: Label) -> Self {
        QueueMeters {
            server,
            series: BTreeMap::new(),
            after: "".into(),
            next_page_at: LocalTime::ZERO,
            found: BTreeSet::new(),
            others: None,
            applied: (ClusterTime::ZERO, LocalTime::ZERO),
        }
    }

    pub(crate) fn publish(&mut self, engine: &Engine, now: LocalTime) {
        let Some((sizes, applied)) = engine.sizes() else { return };
        if applied != self.applied.0 {
            self.applied = (applied, now);
        }
        if now < self.next_page_at {
            return;
        }
        self.next_page_at = now + INTERVAL;
        // Tasks grow older also while no entry is applied.
        self.take(sizes.queues(&self.after, applied.plus(now.since(self.applied.1))));
    }

    fn take(&mut self, page: QueuePage) {
        for (path, queue) in page.queues {
            if self.series.contains_key(&path) || self.series.len() < MAX_PATHS {
                self.set(&path, &queue);
                self.found.insert(path);
            } else {
                let sum = self.others.get_or_insert_default();
                sum.waiting += queue.waiting;
                sum.longest_wait = sum.longest_wait.max(queue.longest_wait);
                sum.running += queue.running;
                sum.dead += queue.dead;
            }
        }
        self.after = page.next.unwrap_or_default();
        if !self.after.is_empty() {
            return;
        }
        if let Some(others) = self.others.take() {
            self.set(&OTHERS.into(), &others);
            self.found.insert(OTHERS.into());
        }
        let found = mem::take(&mut self.found);
        let gone = self.series.iter().filter(|(path, _)| !found.contains(*path));
        gone.flat_map(|(_, gauges)| gauges).for_each(|gauge| gauge.set(0));
    }

    fn set(&mut self, path: &Arc<str>, queue: &QueueGauges) {
        let gauges = self.series.entry(path.clone()).or_insert_with(|| {
            GAUGES.map(|(name, help, _)| {
                metrics::describe_gauge!(name, help);
                metrics::gauge!(name, vec![self.server.clone(), path_label(path)])
            })
        });
        for (gauge, (_, _, read)) in gauges.iter().zip(GAUGES) {
            gauge.set(read(queue));
        }
    }
}

/// The recorder may live longer than the server.
impl Drop for QueueMeters {
    fn drop(&mut self) {
        self.series.values().flatten().for_each(|gauge| gauge.set(0));
    }
}
