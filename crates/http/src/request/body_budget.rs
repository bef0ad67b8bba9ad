//! Accounts for the memory of a parsed request body until the request is answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use atomix::resource::encoding::Any;

use crate::gateway::Shared;
use crate::problem::{Code, Problem, Result};

pub(super) struct BodyBudget {
    shared: Arc<Shared>,
    taken: AtomicUsize,
}

impl BodyBudget {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        BodyBudget { shared, taken: AtomicUsize::new(0) }
    }

    /// Reserves the estimated memory for parsing `json`. The estimate counts elements as well as bytes,
    /// because a list of small numbers takes many times more memory than its text.
    pub(super) fn take(&self, json: &[u8]) -> Result<()> {
        let elements = json.iter().filter(|byte| b",:[".contains(byte)).count();
        let bytes = (json.len() + elements * size_of::<Any>()).min(self.shared.limits.arriving_bytes);
        let permit = self.shared.arriving.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
        let permit = permit.map_err(|_| {
            Problem::new(Code::Limit, "this server is handling too many large requests: retry shortly")
        })?;
        self.taken.fetch_add(permit.num_permits(), Ordering::Relaxed);
        permit.forget();
        Ok(())
    }
}

impl Drop for BodyBudget {
    fn drop(&mut self) {
        self.shared.arriving.add_permits(*self.taken.get_mut());
    }
}
