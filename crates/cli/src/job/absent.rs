//! Stubs that replace command supervision on systems other than Linux.

use std::io;
use std::time::Duration;

use super::{Ending, Interrupt, Job};

/// Always fails. Callers avoid this by calling [`ensure_supported`](super::ensure_supported) before they
/// acquire a lock or other grant.
pub(crate) async fn watch(
    _: &Job<'_>,
    _valid_for: impl Fn() -> Duration,
    _lost: impl Future<Output = ()>,
    _interrupt: impl AsyncFnMut() -> Interrupt,
) -> io::Result<Ending> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) mod supervisor {
    use std::ffi::OsString;

    use crate::exit::{Exit, Result};

    pub(crate) async fn run(_command: &[OsString]) -> Result<u8> {
        crate::job::ensure_supported().map(|()| Exit::Ok as u8)
    }
}
