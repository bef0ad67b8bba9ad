//! The advice for a command that is too large.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Encoded bytes of the largest input of this process. It is global, because any failure may need it.
pub(crate) static INPUT: AtomicUsize = AtomicUsize::new(0);
/// The servers' `max-command-bytes`, once one has told it.
pub(crate) static LIMIT: OnceLock<usize> = OnceLock::new();

/// Returns size, limit and remedy for a command that is too large.
pub(crate) fn advice() -> String {
    let size = match INPUT.load(Ordering::Relaxed) {
        0 => String::new(),
        bytes => format!("the input is {bytes} bytes, but "),
    };
    let limit = LIMIT.get().map_or_else(|| "1 MiB by default".to_owned(), |limit| format!("{limit} bytes"));
    format!(
        "{size}a single write is limited to {limit}, including its key and its value or message: \
        send less data at a time, or raise max-command-bytes on all servers"
    )
}
