//! Frozen code for the locks that 0.1.0 has created.

use atomix::coordination::legacy::lock::{LockState, op};
use atomix::resource::Resource;
use atomix::resource::delegation::REQUEST;
use atomix::resource::grant::Wait;

use super::kinds::{Request, name};
use crate::holding::grant::{Kind, Wanted};

impl Request {
    /// Returns the request for such a lock, if the path has that kind.
    pub(super) fn legacy(path: &str, wanted: &Wanted, wait: Wait, found: &str) -> Option<Self> {
        let (acquire, cancel) = (op::Acquire { wait }, op::Cancel { contender: REQUEST });
        let is_legacy = matches!(wanted, Wanted::Lock { is_shared: false }) && found == LockState::KIND;
        is_legacy
            .then(|| Request::contending::<LockState, _>(name(Kind::Lock, path, None), &acquire, &cancel))
    }
}
