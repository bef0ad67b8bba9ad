//! What all tasks share.

use std::path::Path;

pub(crate) use harness::task::{Context, End, Result, usage};

/// The workspace's folder.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."))
}
