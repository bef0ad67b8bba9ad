//! The numbers in the refusal of a command that is too large. The library's error has none.

use std::cell::Cell;

tokio::task_local! {
    static SIZES: Sizes;
}

struct Sizes {
    body: Cell<usize>,
    max_command: usize,
}

/// Answers one request of a gateway whose commands may have this many bytes.
pub(super) fn scope<F: Future>(max_command: usize, answer: F) -> impl Future<Output = F::Output> {
    SIZES.scope(Sizes { body: Cell::new(0), max_command }, answer)
}

/// Records the length of the present request's body.
pub(super) fn note_body(bytes: usize) {
    _ = SIZES.try_with(|sizes| sizes.body.set(bytes));
}

/// Returns size, limit and remedy. `None` outside a request.
pub(crate) fn advice() -> Option<String> {
    let advice = SIZES.try_with(|sizes| {
        format!(
            "the body has {} bytes; encoded, and with its keys, it must fit into this server's {} \
             bytes and the leader's limit: send less data, or raise `max-command-bytes` on all servers",
            sizes.body.get(),
            sizes.max_command
        )
    });
    advice.ok()
}
