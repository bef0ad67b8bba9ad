//! Builds the advice for a write that exceeds the command size limit.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The encoded size of this process's largest input, in bytes. It is global because any conversion of an
/// error to a `Failure` may need it.
pub(crate) static INPUT: AtomicUsize = AtomicUsize::new(0);
/// The cluster's `max-command-bytes` setting, once a server has reported it.
pub(crate) static LIMIT: OnceLock<usize> = OnceLock::new();

/// Returns a message that states the input's size, the limit and how to stay within it.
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
