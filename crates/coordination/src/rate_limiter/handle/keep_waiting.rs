//! Carries a waiting call into the client's next session.

use std::future::pending;
use std::time::Duration;

use atomix_resource::LocalTime;
use atomix_resource::grant::{Denied, Refusal, Requests, Wait};

use crate::rate_limiter::state::RateLimiter;
use crate::waiting::unless;

pub(super) trait KeepWaiting {
    /// Calls `attempt` with the time that is left and the deadline, and repeats it in each new session.
    async fn keep_waiting<T, F>(
        &self,
        wait: Wait,
        attempt: impl FnMut(Wait, Option<LocalTime>) -> F,
    ) -> Result<T, Denied>
    where
        F: Future<Output = Result<T, Denied>>;
}

impl KeepWaiting for Requests<RateLimiter> {
    async fn keep_waiting<T, F>(
        &self,
        mut wait: Wait,
        mut attempt: impl FnMut(Wait, Option<LocalTime>) -> F,
    ) -> Result<T, Denied>
    where
        F: Future<Output = Result<T, Denied>>,
    {
        let client = self.handle().session();
        let until = match wait {
            Wait::Milliseconds(limit) => Some(client.now() + Duration::from_millis(limit)),
            Wait::No | Wait::Forever => None,
        };
        loop {
            let session = self.handle().pinned().session().clone();
            let error = match attempt(wait, until).await {
                Err(Denied::Resource(error)) if session.state().is_final() => error,
                decided => return decided,
            };
            let time_up = async {
                if let Some(until) = until { client.sleep_until(until).await } else { pending().await }
            };
            match Box::pin(unless(time_up, self.handle().recovered())).await {
                Some(true) => {}
                Some(false) => return Err(error.into()),
                None => return Err(Denied::Refused(Refusal::TimedOut)),
            }
            if let Some(until) = until {
                wait =
                    Wait::Milliseconds(until.since(client.now()).as_millis().try_into().unwrap_or(u64::MAX));
            }
        }
    }
}
