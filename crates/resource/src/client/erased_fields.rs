//! Warns when a read-modify-write erases fields that the handle's type doesn't have.
//!
//! This happens during a rolling deployment, when an older release of an application updates a value that a
//! newer release wrote. The write isn't rejected, because applications also remove fields on purpose.

use std::panic::catch_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use atomix_protocol::text::shortened;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::unknown_fields::{RoundTrip, erased_names, may_have_fields};
use crate::encoding::without_unknown_fields;

/// Maximum number of characters of a field name in the warning.
const NAME_CHARS: usize = 64;

/// Logs at most one warning about erased fields for a handle and its clones.
#[derive(Clone, Debug)]
pub struct ErasedFields(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    path: Box<str>,
    has_warned: AtomicBool,
}

impl ErasedFields {
    /// Creates the state for a new handle to the resource at `path`.
    #[must_use]
    pub fn new(path: &str) -> Self {
        ErasedFields(Arc::new(Shared { path: path.into(), has_warned: AtomicBool::new(false) }))
    }

    /// Prepares to check a write of `written`, which is a `T` in the format of
    /// [`encode_value`](crate::encoding::encode_value). Returns `None` if the write needs no check.
    #[must_use]
    pub fn rewrite<T: Serialize + DeserializeOwned>(&self, written: &Bytes) -> Option<Rewrite> {
        (may_have_fields(written) && !self.0.has_warned.load(Ordering::Relaxed)).then(|| Rewrite {
            handle: self.0.clone(),
            written: written.clone(),
            round_trip: without_unknown_fields::<T>,
        })
    }
}

/// A write that replaces a value that the application read before.
#[derive(Debug)]
pub struct Rewrite {
    handle: Arc<Shared>,
    written: Bytes,
    round_trip: RoundTrip,
}

impl Rewrite {
    /// Warns if the write erased unknown fields of `stored`. Call this method once the write has succeeded.
    pub fn check(self, stored: &[u8]) {
        let Rewrite { handle, written, round_trip } = self;
        if handle.has_warned.load(Ordering::Relaxed) {
            return;
        }
        // `erased_names` passes made-up values to the application's `Deserialize` implementation, which may
        // panic. Catch the panic, because the caller must still learn that its write succeeded.
        let written = &*written;
        let names = catch_unwind(|| erased_names(stored, written, round_trip)).unwrap_or_default();
        if names.is_empty() || handle.has_warned.swap(true, Ordering::Relaxed) {
            return;
        }
        let fields: Vec<String> = names.iter().map(|name| shortened(name, NAME_CHARS, 0)).collect();
        tracing::warn!(
            path = &*handle.path,
            ?fields,
            "a write erased stored fields because they are missing from this handle's type. If a newer \
             version of your application added those fields, see \"Changing a stored type\" in the guide to \
             maps and watches. This handle won't warn again"
        );
    }
}
