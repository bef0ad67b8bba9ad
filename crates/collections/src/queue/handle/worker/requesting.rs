//! Requests a task with the newest command that the cluster supports.
//!
//! Until an upgrade from version 0.2.0 is finished, the cluster only accepts `Claim`, which never receives a task
//! that has steps. A worker therefore doesn't wait long with that command before it tries the new one again.

use std::panic::Location;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use atomix_resource::grant::{Denied, Hold, Pending, Refusal, Requests, Wait};
use atomix_resource::{LocalTime, ResourceError};

use crate::queue::op::{Claim, ClaimWith, Given, Reader};
use crate::queue::state::Queue;

const RECHECK: Duration = Duration::from_secs(10);

/// The local time until which a handle assumes that the upgrade isn't finished. Clones share the same time.
#[derive(Clone, Default)]
pub(in crate::queue::handle) struct Upgrade(Arc<AtomicU64>);

pub(super) struct Request {
    pub(super) queue: Arc<Requests<Queue>>,
    pub(super) upgrade: Upgrade,
    pub(super) location: &'static Location<'static>,
    pub(super) reader: Reader,
    pub(super) undoes: bool,
    pub(super) wait: Wait,
    pub(super) until: Option<LocalTime>,
}

impl Request {
    /// Immediately sends the request, and returns a future for the task that it receives.
    pub(super) fn send(self) -> impl Future<Output = Result<(Hold, Given), Denied>> + Send {
        let mut sent = self.submit();
        async move {
            loop {
                let (is_old, pending) = sent;
                match pending.await {
                    Err(Denied::Resource(ResourceError::NotUnderstood { .. })) if !is_old && !self.undoes => {
                        self.upgrade.0.store((self.now() + RECHECK).0, Relaxed);
                    }
                    Err(Denied::Refused(Refusal::TimedOut)) if is_old && self.wait == Wait::Forever => {}
                    answer => return answer,
                }
                sent = self.submit();
            }
        }
    }

    /// Submits one command. The flag says whether it is the old one.
    fn submit(&self) -> (bool, Pending<Given>) {
        let Request { ref queue, location, reader, undoes, wait, until, .. } = *self;
        if undoes || self.now().0 >= self.upgrade.0.load(Relaxed) {
            return (
                false,
                queue.request_with_wait(location, &ClaimWith { wait, reader, undoes }, wait, until),
            );
        }
        let limited = if wait == Wait::Forever { RECHECK.into() } else { wait };
        (true, queue.request_with_wait(location, &Claim { wait: limited, reader }, wait, until))
    }

    fn now(&self) -> LocalTime {
        self.queue.handle().session().now()
    }
}
