//! The spans of submissions and attempts, and the hooks that carry a trace context from one to the other.
//!
//! The fields follow OpenTelemetry's messaging conventions. This crate doesn't depend on `opentelemetry`,
//! because each version of that crate has its own globals. If the application used another version,
//! propagation would silently stop.

use std::sync::{Arc, PoisonError, RwLock};

use atomix_resource::{Handle, Index};
use tracing::field::{Empty, display};
use tracing::{Span, info_span};

use super::tasks::FullTask;
use super::worker::Attempt;
use crate::queue::error::QueueError;
use crate::queue::op::{Extras, HEADER_BYTES};
use crate::queue::state::Queue;

const TARGET: &str = "atomix::task";
/// Upper bounds on the bytes that a command needs in addition to its tasks, and that a task needs in addition
/// to its value and strings.
const COMMAND_OVERHEAD: usize = 1_024;
const TASK_OVERHEAD: usize = 32;

type Headers = Vec<(String, String)>;
type OnSubmit = dyn Fn(&Span) -> Headers + Send + Sync;
type OnAttempt = dyn Fn(&Span, &Attempt) + Send + Sync;

struct Hooks {
    on_submit: Box<OnSubmit>,
    on_attempt: Box<OnAttempt>,
}

static HOOKS: RwLock<Option<Arc<Hooks>>> = RwLock::new(None);

/// Sets the hooks that connect each attempt at a task with the trace that submitted the task.
///
/// The hooks apply to all task queues in this process, and replace any earlier ones. The manual's page
/// "Traces and metrics" has hooks for OpenTelemetry.
///
/// - `on_submit` receives the span of a submission, and returns headers to add to its tasks. It runs in the
///   caller, once for each call. If the submission's span is disabled, it receives the caller's span.
/// - `on_attempt` receives the span of an attempt before the handler starts. It should read the
///   [headers](Attempt::headers), and add a link to the span.
///
/// ```
/// # use atomix_collections::queue::set_trace_hooks;
/// # fn request_id() -> String { "7".into() }
/// set_trace_hooks(
///     |_span| [("request-id".to_owned(), request_id())],
///     |span, attempt| tracing::info!(parent: span, request = attempt.header("request-id"), "starting"),
/// );
/// ```
///
/// # Spans
///
/// Both spans have the level `INFO` and the target `atomix::task`, and exist even without hooks. Their fields
/// follow OpenTelemetry's messaging conventions, and may change along with those conventions.
///
/// - `send` is a child of the caller's span. A batch has one span. In a transaction, the span ends before the
///   commit. A [schedule](crate::queue::Schedule) has no span and adds no headers.
/// - `process` covers one attempt, and starts a new trace. If it were a child of the submitter's span, a task
///   that is retried or submits a successor would make that trace endless.
///
/// # Headers
///
/// Atomix leaves out headers whose value is empty. It adds none of the hook's headers to a task if you set
/// one of them yourself, or if they would exceed the size limit for headers or the client's limit for a
/// command. Anyone who can list the queue's tasks can read the headers.
pub fn set_trace_hooks<H: IntoIterator<Item = (String, String)>>(
    on_submit: impl Fn(&Span) -> H + Send + Sync + 'static,
    on_attempt: impl Fn(&Span, &Attempt) + Send + Sync + 'static,
) {
    let on_submit = Box::new(move |span: &Span| Vec::from_iter(on_submit(span)));
    let hooks = Arc::new(Hooks { on_submit, on_attempt: Box::new(on_attempt) });
    *HOOKS.write().unwrap_or_else(PoisonError::into_inner) = Some(hooks);
}

fn hooks() -> Option<Arc<Hooks>> {
    HOOKS.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// The span of one call that submits tasks, and the headers that carry its context.
pub(super) struct Submission {
    span: Span,
    headers: Headers,
    /// The client's size limit for a command.
    command_bytes: usize,
}

impl Submission {
    /// Starts the span and captures its context. You must call this in the caller, not in a future.
    pub(super) fn start(queue: &Handle<Queue>) -> Self {
        let command_bytes = queue.session().command_bytes();
        if queue.session().is_internal() {
            return Submission { span: Span::none(), headers: Vec::new(), command_bytes };
        }
        let span = info_span!(
            target: TARGET,
            "send",
            otel.name = %format_args!("send {}", queue.path()),
            otel.kind = "producer",
            otel.status_code = Empty,
            messaging.system = "atomix",
            messaging.operation.name = "send",
            "messaging.operation.type" = "send",
            messaging.destination.name = queue.path(),
            messaging.message.id = Empty,
            messaging.batch.message_count = Empty,
            "error.type" = Empty,
        );
        let headers = hooks().map(|hooks| (hooks.on_submit)(&span.clone().or_current()));
        Submission { span, headers: headers.unwrap_or_default(), command_bytes }
    }

    pub(super) fn has_headers(&self) -> bool {
        self.headers.iter().any(|(_, value)| !value.is_empty())
    }

    pub(super) fn note_batch(&self, tasks: usize) {
        self.span.record("messaging.batch.message_count", tasks as i64);
    }

    /// Adds the headers to the tasks of one command, as far as the size limits allow.
    pub(super) fn add_headers(&self, tasks: &mut [FullTask]) {
        if !self.has_headers() {
            return;
        }
        let headers = self.headers.iter().filter(|(_, value)| !value.is_empty()).cloned().collect();
        let added = Extras { headers, ..Extras::default() };
        let size = |(task, extras): &FullTask| {
            task.value.len() + task.key.as_ref().map_or(0, String::len) + extras.bytes() + TASK_OVERHEAD
        };
        let total = tasks.iter().map(|task| size(task) + added.bytes()).sum::<usize>();
        if total + COMMAND_OVERHEAD > self.command_bytes {
            return;
        }
        let is_ours = |name: &str| self.headers.iter().any(|(ours, _)| ours.eq_ignore_ascii_case(name));
        for (_, extras) in tasks {
            let has_own_context = extras.headers.iter().any(|(name, _)| is_ours(name));
            if !has_own_context && extras.header_bytes() + added.bytes() <= HEADER_BYTES {
                extras.headers.extend_from_slice(&added.headers);
                extras.headers.sort();
            }
        }
    }

    pub(super) fn with_headers(&self, mut task: FullTask) -> FullTask {
        self.add_headers(std::slice::from_mut(&mut task));
        task
    }

    /// Ends the span with the result of `submitting`. `id_of` returns the task's ID, if the result has one.
    pub(super) async fn end_with<T>(
        self,
        submitting: impl Future<Output = Result<T, QueueError>>,
        id_of: fn(&T) -> Option<Index>,
    ) -> Result<T, QueueError> {
        let result = submitting.await;
        match &result {
            Ok(submitted) => _ = self.span.record("messaging.message.id", id_of(submitted).map(id_text)),
            Err(error) if error.is_not_done() => fail(&self.span, "not_done"),
            Err(_) => fail(&self.span, "unknown"),
        }
        result
    }
}

/// Starts the span of an attempt, and shows it to the application's hook.
pub(super) fn start_attempt(queue: &Handle<Queue>, attempt: &Attempt) -> Span {
    if queue.session().is_internal() {
        return Span::none();
    }
    let hooks = hooks();
    // A log shows these fields on each of the handler's lines, so omit those that only an exporter needs.
    let if_exported = |text: &'static str| hooks.as_ref().map(|_| text);
    let span = info_span!(
        target: TARGET,
        parent: None,
        "process",
        otel.name = hooks.as_ref().map(|_| format!("process {}", queue.path())),
        otel.kind = if_exported("consumer"),
        otel.status_code = Empty,
        messaging.system = if_exported("atomix"),
        messaging.operation.name = if_exported("process"),
        "messaging.operation.type" = if_exported("process"),
        messaging.destination.name = queue.path(),
        messaging.message.id = id_text(attempt.id()),
        atomix.attempt = i64::from(attempt.number()),
        atomix.waited_ms = attempt.waited().and_then(|time| i64::try_from(time.as_millis()).ok()),
        atomix.result = Empty,
        "error.type" = Empty,
    );
    if let Some(hooks) = hooks {
        (hooks.on_attempt)(&span, attempt);
    }
    span
}

/// Marks a span as failed.
pub(super) fn fail(span: &Span, error_type: &'static str) {
    span.record("error.type", error_type).record("otel.status_code", "error");
}

/// Returns a task's ID as text, because a JSON parser may round a large number.
fn id_text(id: Index) -> impl tracing::Value {
    display(id.0)
}
