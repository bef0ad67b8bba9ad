//! Frozen code that supports locks created by version 0.1.0.

use atomix::coordination::legacy::lock::{LockState, op};
use atomix::resource::Resource;
use atomix::resource::delegation::REQUEST;
use atomix::resource::grant::Wait;

use super::kinds::{Request, name};
use crate::holding::grant::{Kind, Wanted};

impl Request {
    /// Returns the request for a legacy lock, if the caller wants an exclusive lock and `found` is the legacy
    /// resource type.
    pub(super) fn legacy(path: &str, wanted: &Wanted, wait: Wait, found: &str) -> Option<Self> {
        let (acquire, cancel) = (op::Acquire { wait }, op::Cancel { contender: REQUEST });
        let is_legacy = matches!(wanted, Wanted::Lock { is_shared: false }) && found == LockState::KIND;
        is_legacy
            .then(|| Request::contending::<LockState, _>(name(Kind::Lock, path, None), &acquire, &cancel))
    }
}
