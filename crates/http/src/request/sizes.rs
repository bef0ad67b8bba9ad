//! Tracks the current request's body size and the command size limit, so that a "too large" error can report
//! them. The library's error contains neither.

use std::cell::Cell;

tokio::task_local! {
    static SIZES: Sizes;
}

struct Sizes {
    body: Cell<usize>,
    max_command: usize,
}

/// Runs the future that handles one request, with `max_command` as the limit to report.
pub(super) fn scope<F: Future>(max_command: usize, answer: F) -> impl Future<Output = F::Output> {
    SIZES.scope(Sizes { body: Cell::new(0), max_command }, answer)
}

/// Records the size of the current request's body.
pub(super) fn note_body(bytes: usize) {
    _ = SIZES.try_with(|sizes| sizes.body.set(bytes));
}

/// Returns a message with the body's size, the limit and a remedy, or `None` outside a request.
pub(crate) fn advice() -> Option<String> {
    let advice = SIZES.try_with(|sizes| {
        format!(
            "the request body is {} bytes. After encoding, the body and its keys must not exceed this \
             server's limit ({} bytes) or the leader's limit. Send less data, or raise `max-command-bytes` \
             on all servers",
            sizes.body.get(),
            sizes.max_command
        )
    });
    advice.ok()
}
