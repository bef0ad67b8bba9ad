//! Publishes the gauges of journals and their named readers, which the scan of the queues also collects.
//!
//! As with [queues](crate::queue_series), the number of series is bounded, and Atomix's own exporter forgets
//! a series when its journal or reader is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Mutex};

use atomix_protocol::text::label_value;
use atomix_session::JournalGauges;
use metrics::Label;

use crate::meters::path_label;
use crate::queue_meters::OTHERS;
use crate::queue_series::{QueueExport, lock};

/// The maximum number of journals and readers that have their own series at the same time.
const MAX_SUBJECTS: usize = 500;
/// The maximum number of journals and readers that are ever registered with an application's recorder.
const MAX_RECORDED: usize = 10 * MAX_SUBJECTS;

const OF_JOURNAL: &[(&str, &str)] = &[
    ("atomix_journal_items", "Items in the journal."),
    ("atomix_journal_bytes", "Size of the items, as it counts toward the journal's limit."),
];
const OF_READER: &[(&str, &str)] = &[
    ("atomix_journal_reader_lag_items", "Items that the named reader hasn't processed."),
    ("atomix_journal_reader_lag_seconds", "Age of the oldest item that the named reader hasn't processed."),
    ("atomix_journal_reader_missed", "1 if the named reader's next item was dropped, and 0 otherwise."),
];

/// The path of a journal, and the name of a reader unless the gauges describe the journal itself.
type Subject = (Arc<str>, Option<String>);
/// The values of each subject's gauges, in the order of [`OF_JOURNAL`] or [`OF_READER`].
type Values = BTreeMap<Subject, [f64; 3]>;

/// The gauges of one server, as of its last complete scan.
#[derive(Debug)]
pub(crate) struct JournalSeries {
    server: Label,
    values: Mutex<Values>,
}

impl JournalSeries {
    /// Sets all gauges in the current recorder.
    pub(crate) fn record(&self) {
        lock(&self.values).iter().for_each(|(subject, values)| self.set(subject, *values));
    }

    fn set(&self, (path, reader): &Subject, values: [f64; 3]) {
        let mut labels = vec![self.server.clone(), path_label(path)];
        labels.extend(reader.iter().map(|name| Label::new("reader", label_value(name))));
        for (&(name, help), value) in if reader.is_some() { OF_READER } else { OF_JOURNAL }.iter().zip(values)
        {
            metrics::describe_gauge!(name, help);
            metrics::gauge!(name, labels.clone()).set(value);
        }
    }
}

pub(crate) struct JournalMeters {
    export: &'static QueueExport,
    series: Arc<JournalSeries>,
    /// The values that the current scan has found so far.
    found: Values,
    /// How many subjects that had no series in the last scan have got one in the current scan.
    added: usize,
    /// Every subject that was registered with the application's recorder.
    recorded: BTreeSet<Subject>,
}

impl JournalMeters {
    pub(crate) fn new(server: Label, export: &'static QueueExport) -> Self {
        let series = Arc::new(JournalSeries { server, values: Mutex::default() });
        export.add_journals(&series);
        JournalMeters { export, series, found: Values::new(), added: 0, recorded: BTreeSet::new() }
    }

    pub(crate) fn restart_scan(&mut self) {
        (self.found, self.added) = (Values::new(), 0);
    }

    pub(crate) fn take(&mut self, path: &Arc<str>, journal: JournalGauges) {
        self.note((path.clone(), None), [journal.items as f64, journal.bytes as f64, 0.0]);
        for reader in journal.readers {
            let values = [reader.lag as f64, reader.lag_time.as_secs_f64(), reader.has_missed.into()];
            self.note((path.clone(), Some(reader.name)), values);
        }
    }

    /// Stores a subject's values. If it can't have its own series, they count toward a shared one, which has
    /// the sum for journals and the maximum for readers.
    fn note(&mut self, subject: Subject, values: [f64; 3]) {
        if self.reserve(&subject) {
            self.found.insert(subject, values);
            return;
        }
        let is_reader = subject.1.is_some();
        let shared = self.found.entry((OTHERS.into(), is_reader.then(String::new))).or_default();
        for (shared, value) in shared.iter_mut().zip(values) {
            *shared = if is_reader { shared.max(value) } else { *shared + value };
        }
    }

    /// Returns whether a subject gets its own series. One that has a series keeps it until it is deleted.
    fn reserve(&mut self, subject: &Subject) -> bool {
        let published = lock(&self.series.values);
        if published.contains_key(subject) {
            return true;
        }
        if published.len() + self.added >= MAX_SUBJECTS {
            return false;
        }
        if !self.export.is_enabled() && self.recorded.len() < MAX_RECORDED {
            self.recorded.insert(subject.clone());
        }
        let has_room = self.export.is_enabled() || self.recorded.contains(subject);
        self.added += usize::from(has_room);
        has_room
    }

    pub(crate) fn finish_scan(&mut self) {
        let previous = mem::replace(&mut *lock(&self.series.values), mem::take(&mut self.found));
        self.added = 0;
        if !self.export.is_enabled() {
            let is_gone = |subject: &&Subject| !lock(&self.series.values).contains_key(*subject);
            previous.keys().filter(is_gone).for_each(|subject| self.series.set(subject, [0.0; 3]));
            self.series.record();
        }
    }
}

/// Sets the gauges in an application's recorder to zero when the server stops.
impl Drop for JournalMeters {
    fn drop(&mut self) {
        self.restart_scan();
        self.finish_scan();
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::time::Duration;

    use atomix_session::ReaderGauges;

    use super::*;

    /// Scans a journal whose readers lag by their numbers, and returns what is published.
    fn scan(meters: &mut JournalMeters, numbers: Range<u64>) -> Values {
        let reader = |lag: u64| ReaderGauges {
            name: lag.to_string(),
            lag,
            lag_time: Duration::ZERO,
            has_missed: false,
        };
        meters
            .take(&"/j".into(), JournalGauges { items: 7, bytes: 9, readers: numbers.map(reader).collect() });
        meters.finish_scan();
        lock(&meters.series.values).clone()
    }

    #[test]
    fn readers_beyond_the_limit_share_a_series_with_their_highest_lag() {
        let export: &QueueExport = Box::leak(Box::default());
        export.enable();
        let mut meters = JournalMeters::new(Label::new("server", "here"), export);
        let lag = |values: &Values, path: &str, name: &str| {
            values.get(&(path.into(), Some(name.into()))).map(|values| values[0])
        };
        let values = scan(&mut meters, 100..900);
        assert_eq!((values.len(), values[&("/j".into(), None)]), (MAX_SUBJECTS + 1, [7.0, 9.0, 0.0]));
        assert_eq!((lag(&values, "/j", "598"), lag(&values, OTHERS, "")), (Some(598.0), Some(899.0)));
        let values = scan(&mut meters, 0..900);
        assert_eq!((lag(&values, "/j", "598"), lag(&values, "/j", "0")), (Some(598.0), None));
        scan(&mut meters, 0..2);
        assert_eq!(scan(&mut meters, 0..2).len(), 3, "removed readers leave nothing behind");
    }
}
