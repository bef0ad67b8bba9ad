//! Decides which task queues get their own gauges, and updates them. Both the number of series and the work per
//! second are bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use atomix_engine::Engine;
use atomix_protocol::{ClusterTime, LocalTime};
use atomix_session::{QueueGauges, QueuePage};
use metrics::Label;

use crate::journal_meters::JournalMeters;
use crate::meters::{MAX_PATHS, path_label};
use crate::queue_counts::QueueCounts;
use crate::queue_series::{QueueExport, QueueSeries, sum_of};

/// The `path` label for the combined gauges of all queues that don't have their own time series. It isn't a
/// valid path, so it can't clash with a real queue.
pub(crate) const OTHERS: &str = "others";

/// The maximum number of distinct queue paths that a server registers with an application's metrics recorder.
/// The limit is needed because the recorder may keep the time series of deleted queues forever.
const MAX_RECORDED_PATHS: usize = 10 * MAX_PATHS;

/// The minimum interval between reading two pages of queues.
const INTERVAL: Duration = Duration::from_millis(250);

/// How far a server is with its start. The counters leave out the log entries that it applies while it starts,
/// because every restart would otherwise look like a burst of work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The server is replaying its log, or catching up with the leader.
    Replaying,
    /// The server has caught up, and the current scan notes the counts to start from.
    Baseline,
    Counting,
}

/// Scans all queues and journals repeatedly, one page at a time.
pub(crate) struct QueueMeters {
    server: Label,
    export: &'static QueueExport,
    /// The time series of up to [`MAX_PATHS`] individual queues. Once a queue has a series, it keeps it until
    /// the queue is deleted.
    series: BTreeMap<Arc<str>, QueueSeries>,
    /// The combined time series for all remaining queues, labeled [`OTHERS`]. It is created when first
    /// needed.
    others: Option<QueueSeries>,
    /// Every path that was registered with the application's recorder.
    recorded: BTreeSet<Arc<str>>,
    /// The scan's cursor. The next page starts after this path.
    after: Arc<str>,
    next_page_at: LocalTime,
    /// The queues that the current scan has seen so far and that have their own time series.
    found: BTreeSet<Arc<str>>,
    /// The running total for the queues in the current scan that don't have their own time series.
    sum: Option<QueueGauges>,
    /// The cluster time of the last applied entry, and the local time at which this module first saw it.
    applied: (ClusterTime, LocalTime),
    stage: Stage,
    counts: QueueCounts,
    journals: JournalMeters,
}

impl QueueMeters {
    pub(crate) fn new(server: Label) -> Self {
        QueueMeters {
            journals: JournalMeters::new(server.clone(), QueueExport::global()),
            server,
            export: QueueExport::global(),
            series: BTreeMap::new(),
            others: None,
            recorded: BTreeSet::new(),
            after: "".into(),
            next_page_at: LocalTime::ZERO,
            found: BTreeSet::new(),
            sum: None,
            applied: (ClusterTime::ZERO, LocalTime::ZERO),
            stage: Stage::Replaying,
            counts: QueueCounts::default(),
        }
    }

    pub(crate) fn publish(&mut self, engine: &Engine, now: LocalTime) {
        let Some((sizes, applied)) = engine.sizes() else { return };
        if applied != self.applied.0 {
            self.applied = (applied, now);
        }
        if self.stage == Stage::Replaying && engine.status(now).is_serving() {
            self.begin_baseline();
        } else if now < self.next_page_at {
            return;
        }
        self.next_page_at = now + INTERVAL;
        // Cluster time only advances when an entry is applied, but tasks keep aging in between. Add the local
        // time that has passed since the last entry.
        self.take(sizes.queues(&self.after, applied.plus(now.since(self.applied.1))));
    }

    /// Restarts the scan from the first queue.
    fn begin_baseline(&mut self) {
        (self.stage, self.after, self.sum) = (Stage::Baseline, "".into(), None);
        self.journals.restart_scan();
    }

    fn take(&mut self, mut page: QueuePage) {
        self.counts.keep_increases(&self.after, &mut page);
        for (path, journal) in page.journals {
            self.journals.take(&path, journal);
        }
        for (path, mut queue) in page.queues {
            if self.stage != Stage::Counting {
                queue.counts = [0; 4];
            }
            if let Some(series) = self.series.get(&path) {
                series.update(&queue);
            } else if self.reserve_label(&path) {
                self.series.insert(path.clone(), self.new_series(&path, &queue));
            } else {
                let sum = self.sum.get_or_insert_default();
                sum.waiting += queue.waiting;
                sum.longest_wait = sum.longest_wait.max(queue.longest_wait);
                sum.running += queue.running;
                sum.dead += queue.dead;
                sum.counts = sum_of(sum.counts, queue.counts);
                continue;
            }
            self.found.insert(path);
        }
        self.after = page.next.unwrap_or_default();
        if self.after.is_empty() {
            self.finish_scan();
            self.journals.finish_scan();
        }
    }

    /// Returns whether a queue that has no series yet can get one. If the application's recorder is used,
    /// this also counts the path toward `MAX_RECORDED_PATHS`.
    fn reserve_label(&mut self, path: &Arc<str>) -> bool {
        if self.series.len() >= MAX_PATHS {
            return false;
        }
        if self.export.is_enabled() {
            return true;
        }
        if self.recorded.len() < MAX_RECORDED_PATHS {
            self.recorded.insert(path.clone());
        }
        self.recorded.contains(path)
    }

    /// Publishes the `OTHERS` series, and drops the series of deleted queues so that other queues can take
    /// their place in the next scan.
    fn finish_scan(&mut self) {
        match (&self.others, self.sum.take()) {
            (Some(others), sum) => others.update(&sum.unwrap_or_default()),
            (None, sum) => self.others = sum.map(|sum| self.new_series(OTHERS, &sum)),
        }
        if self.stage == Stage::Baseline {
            self.stage = Stage::Counting;
        }
        let found = mem::take(&mut self.found);
        self.series.retain(|path, _| found.contains(path));
    }

    fn new_series(&self, path: &str, queue: &QueueGauges) -> QueueSeries {
        QueueSeries::new(self.export, vec![self.server.clone(), path_label(path)], queue)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn meters(is_exported: bool) -> QueueMeters {
        let export: &QueueExport = Box::leak(Box::default());
        if is_exported {
            export.enable();
        }
        QueueMeters { export, ..QueueMeters::new(Label::new("server", "here")) }
    }

    /// Scans the queues with these numbers in pages of 30, and returns the numbers that have a series.
    fn scan(meters: &mut QueueMeters, numbers: Range<usize>) -> Vec<usize> {
        let queues =
            Vec::from_iter(numbers.map(|it| (Arc::from(format!("/{it:05}")), QueueGauges::default())));
        for page in queues.chunks(30) {
            meters.take(QueuePage {
                queues: page.to_vec(),
                next: page.last().map(|(path, _)| Arc::clone(path)),
                ..QueuePage::default()
            });
        }
        meters.take(QueuePage::default());
        meters.series.keys().map(|path| path[1..].parse().unwrap()).collect()
    }

    #[test]
    fn a_queue_keeps_its_label_until_it_is_deleted() {
        for is_exported in [false, true] {
            let mut meters = meters(is_exported);
            assert_eq!(scan(&mut meters, 50..200), Vec::from_iter(50..150));
            assert_eq!(scan(&mut meters, 0..200), Vec::from_iter(50..150));
            assert_eq!(scan(&mut meters, 60..200), Vec::from_iter(60..150));
            assert_eq!(scan(&mut meters, 60..200), Vec::from_iter(60..160));
        }
    }

    /// Scans queues that have all completed this many tasks, and returns the counters of `/0` and `others`.
    fn completed(meters: &mut QueueMeters, count: u64) -> [u64; 2] {
        let queue = QueueGauges { counts: [count, 0, 0, 0], ..QueueGauges::default() };
        let paths = BTreeSet::from_iter((0..MAX_PATHS + 2).map(|it| Arc::from(format!("/{it}"))));
        meters.take(QueuePage {
            queues: paths.into_iter().map(|path| (path, queue)).collect(),
            ..QueuePage::default()
        });
        [&meters.series["/0"], meters.others.as_ref().unwrap()].map(|series| match series {
            QueueSeries::Exported(exported) => exported.latest.lock().unwrap().counts[0],
            QueueSeries::Recorded(_) => panic!("the export is enabled"),
        })
    }

    #[test]
    fn counters_leave_out_the_replayed_log_and_never_decrease() {
        let mut meters = meters(true);
        assert_eq!(completed(&mut meters, 40), [0, 0]);
        meters.begin_baseline();
        assert_eq!(completed(&mut meters, 50), [0, 0]);
        assert_eq!(completed(&mut meters, 53), [3, 6]);
        assert_eq!(completed(&mut meters, 53), [3, 6]);
        assert_eq!(completed(&mut meters, 1), [4, 8], "the server has installed a snapshot");
    }

    #[test]
    fn only_an_applications_recorder_limits_the_paths_over_time() {
        for is_exported in [false, true] {
            let mut meters = meters(is_exported);
            for start in (0..2 * MAX_RECORDED_PATHS).step_by(50) {
                let expected = if is_exported || start < MAX_RECORDED_PATHS { 50 } else { 0 };
                assert_eq!(scan(&mut meters, start..start + 50).len(), expected);
            }
            assert_eq!(scan(&mut meters, 7..8), [7], "a known path can always return");
        }
    }
}
