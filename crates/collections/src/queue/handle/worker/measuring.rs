//! Reports each attempt's queueing time, run time and result to the application's metrics and traces.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Once, PoisonError};

use atomix_resource::text::label_value;
use atomix_resource::{LocalTime, Session, is_metered};
use metrics::{Label, Unit, histogram};
use tracing::Span;

use super::attempt::Attempt;
use crate::queue::handle::traces;
use crate::queue::op::Retry;

const ATTEMPT_SECONDS: &str = "atomix_worker_attempt_seconds";
const WAIT_SECONDS: &str = "atomix_worker_wait_seconds";
/// The maximum number of queues that get their own `path` label in one process. A recorder keeps its series
/// forever, and an application may have a queue for each customer.
const MAX_PATHS: usize = 100;

/// How an attempt ended, as far as its worker knows.
#[derive(Clone, Copy)]
pub(super) enum Ending {
    Done,
    Failed,
    Postponed,
    Unreadable,
    Lost,
    Canceled,
}

impl Ending {
    pub(super) fn of(retry: Retry) -> Self {
        match retry {
            Retry::AfterBackoff | Retry::After(_) | Retry::Never => Ending::Failed,
            Retry::Postponed(_) => Ending::Postponed,
            Retry::Unreadable(_) => Ending::Unreadable,
        }
    }

    fn label(self) -> &'static str {
        match self {
            Ending::Done => "done",
            Ending::Failed => "failed",
            Ending::Postponed => "postponed",
            Ending::Unreadable => "unreadable",
            Ending::Lost => "lost",
            Ending::Canceled => "canceled",
        }
    }
}

/// Measures one attempt. Dropping this value before [`Measurement::end`] records the attempt as canceled.
pub(super) struct Measurement {
    pub(super) span: Span,
    /// The attempt and its start time. This is `None` once the attempt has ended.
    running: Option<(Attempt, LocalTime)>,
}

impl Measurement {
    pub(super) fn start(attempt: &Attempt) -> Self {
        let queue = &attempt.0.queue;
        if let Some((waited, path)) = attempt.waited().zip(path_label(&**queue.session(), queue.path())) {
            histogram!(WAIT_SECONDS, vec![path]).record(waited);
        }
        let span = traces::start_attempt(queue, attempt);
        Measurement { span, running: Some((attempt.clone(), queue.session().now())) }
    }

    /// Records the attempt's result and closes its span. Only the first call has an effect.
    pub(super) fn end(&mut self, ending: Ending) {
        let Some((attempt, began)) = self.running.take() else { return };
        // A transaction completes the task, no matter what happens to the handler afterward.
        let ending = if attempt.0.completion.is_done() { Ending::Done } else { ending };
        let span = std::mem::replace(&mut self.span, Span::none());
        span.record("atomix.result", ending.label());
        if matches!(ending, Ending::Failed | Ending::Unreadable | Ending::Lost) {
            traces::fail(&span, ending.label());
        }
        let session = attempt.0.queue.session();
        if let Some(path) = path_label(&**session, attempt.0.queue.path()) {
            let labels = vec![path, Label::new("result", ending.label())];
            histogram!(ATTEMPT_SECONDS, labels).record(session.now().since(began));
        }
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        self.end(Ending::Canceled);
    }
}

/// Returns the label for a queue's metrics, or `None` if this session's metrics aren't recorded.
fn path_label(session: &dyn Session, path: &str) -> Option<Label> {
    static DESCRIBED: Once = Once::new();
    static PATHS: Mutex<Paths> = Mutex::new(Paths(BTreeSet::new()));
    if !is_metered(session) {
        return None;
    }
    DESCRIBED.call_once(|| {
        metrics::describe_histogram!(
            ATTEMPT_SECONDS,
            Unit::Seconds,
            "How long attempts at tasks ran. The `result` label is `done`, `failed`, `postponed`, \
             `unreadable`, `lost` (for example, at the time limit) or `canceled` (given back)."
        );
        metrics::describe_histogram!(
            WAIT_SECONDS,
            Unit::Seconds,
            "How long due tasks waited for a worker, not counting delays and backoffs."
        );
    });
    Some(PATHS.lock().unwrap_or_else(PoisonError::into_inner).label(path))
}

/// The paths that have their own label.
struct Paths(BTreeSet<Arc<str>>);

impl Paths {
    fn label(&mut self, path: &str) -> Label {
        if self.0.len() < MAX_PATHS && !self.0.contains(path) {
            self.0.insert(path.into());
        }
        if !self.0.contains(path) {
            return Label::new("path", "others");
        }
        Label::new("path", label_value(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_paths_get_their_own_label() {
        let mut paths = Paths(BTreeSet::new());
        let labels = Vec::from_iter((0..=MAX_PATHS).map(|number| paths.label(&format!("/{number}"))));
        assert_eq!([labels[MAX_PATHS - 1].value(), labels[MAX_PATHS].value()], ["/99", "others"]);
        assert_eq!(paths.label("/0").value(), "/0");
    }
}
