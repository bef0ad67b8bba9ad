//! Traces each command from submission to completion with its own `tracing` span.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use atomix_protocol::{Sequence, SessionId};
use atomix_session::Completion;
use atomix_session::core::Output;
use parking_lot::Mutex;
use tracing::field::Empty;
use tracing::{Span, trace, trace_span};

/// The tracing target for commands. Servers use the same one.
const TARGET: &str = "atomix::command";

/// The spans of the commands that haven't completed yet. The client's limit on queued calls bounds their
/// number.
#[derive(Clone, Default)]
pub(crate) struct Spans(Arc<Mutex<BTreeMap<Sequence, Span>>>);

impl Spans {
    /// Calls `submit` to submit a command, and starts a span for it as a child of the caller's span. `bytes`
    /// is the size of the command, and `numbered` receives its sequence number.
    pub(crate) fn follow(
        &self,
        (session, bytes): (SessionId, usize),
        numbered: &mut dyn FnMut(Sequence),
        submit: impl FnOnce(&mut dyn FnMut(Sequence)) -> Completion,
    ) -> Completion {
        let span = trace_span!(target: TARGET, "submit", session = session.0, sequence = Empty);
        if span.is_disabled() {
            return submit(numbered);
        }
        let mut accepted = false;
        let completion = submit(&mut |sequence| {
            accepted = true;
            span.record("sequence", sequence.0);
            trace!(target: TARGET, parent: &span, bytes, "submitted");
            self.0.lock().insert(sequence, span.clone());
            numbered(sequence);
        });
        if !accepted {
            let error = "not done: the client rejected the command without sending it to a server";
            trace!(target: TARGET, parent: &span, error, "failed");
        }
        completion
    }

    /// Closes the spans of the commands that `outputs` reports as completed.
    pub(crate) fn complete(&self, outputs: &[Output]) {
        if self.0.lock().is_empty() {
            return;
        }
        for output in outputs {
            let Output::Completed(sequence, result) = output else { continue };
            let Some(span) = self.0.lock().remove(sequence) else { continue };
            match result {
                Ok(outcome) => trace!(target: TARGET, parent: &span, index = outcome.index.0, "completed"),
                Err(error) => trace!(target: TARGET, parent: &span, %error, "failed"),
            }
        }
    }

    /// Marks all remaining commands as failed and closes their spans. Called when the driver stops.
    pub(crate) fn abandon(&self) {
        let spans = mem::take(&mut *self.0.lock());
        for span in spans.into_values() {
            trace!(target: TARGET, parent: &span, error = "the client has stopped", "failed");
        }
    }
}
