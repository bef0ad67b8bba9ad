//! The retry policy that all handles share: which errors are temporary, how long to pause between attempts,
//! and how long to wait for the next session.

use std::future::pending;
use std::time::Duration;

use atomix_session::Session;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::handle::{Handle, is_between_sessions};
use crate::error::ResourceError;
use crate::state::resource::Resource;

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Exponential backoff for the retries of one call.
///
/// The pause starts at 50 ms and doubles up to one second. Each pause is randomly shortened by up to half, so
/// that clients that failed at the same time don't all retry at the same time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff {
    pauses: u32,
}

impl Backoff {
    /// Sleeps for the next pause, using the session's clock. Returns immediately if the session has ended.
    pub async fn pause(&mut self, session: &dyn Session) {
        if session.state().is_final() {
            return;
        }
        let half = FIRST_PAUSE.saturating_mul(2u32.saturating_pow(self.pauses)).min(MAX_PAUSE) / 2;
        self.pauses = self.pauses.saturating_add(1);
        session.sleep_until(session.now() + half + share_of(half, session, 0)).await;
    }
}

/// Pauses before retrying an operation that has conflicted `conflicts` times.
///
/// `attempt` is how long the last attempt took. Competing attempts can collide for as long as they run, so
/// the pause is a random multiple of that duration, from a range that doubles with each conflict. `salt`
/// gives different pauses to callers that share a session.
pub(crate) async fn pause_after_conflict(
    session: &dyn Session,
    attempt: Duration,
    conflicts: u32,
    salt: u64,
) {
    let window = attempt.saturating_mul(1 << conflicts.min(8)).min(MAX_PAUSE);
    if !window.is_zero() {
        session.sleep_until(session.now() + share_of(window, session, salt)).await;
    }
}

/// Returns a pseudorandom fraction of `time`. The seed comes from the session's ID and clock, so that
/// simulations are reproducible.
fn share_of(time: Duration, session: &dyn Session, salt: u64) -> Duration {
    let seed = session.id().0.rotate_left(40) ^ salt.rotate_left(20) ^ session.now().0;
    time * Xoshiro256PlusPlus::seed_from_u64(seed).next_u32() / u32::MAX
}

/// Returns `true` if a retry may succeed, either in this session or in a later one.
pub(crate) fn is_retryable(error: &ResourceError) -> bool {
    error.is_transient() || is_between_sessions(error)
}

/// How long to wait for the next session while the application keeps a lost guard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// Give up once the guard has blocked recovery for the operation timeout.
    Limited,
    Unlimited,
}

impl<R: Resource> Handle<R> {
    /// Waits until the resource is open in a live session.
    pub(crate) async fn next_session(&self, patience: Patience) -> Result<(), ResourceError> {
        let is_open = || !self.open_instance().session.state().is_final();
        let Some(client) = self.recovering_client() else {
            return if is_open() { Ok(()) } else { Err(self.session_ended()) };
        };
        let stalled_by = || client.stalled_by().filter(|_| patience == Patience::Limited);
        while client.recovered(|| is_open() || stalled_by().is_some()).await {
            match stalled_by() {
                Some(guards) => return Err(ResourceError::RecoveryBlocked(guards)),
                None if is_open() => return Ok(()),
                // The application has just dropped its guards.
                None => {}
            }
        }
        Err(self.session_ended())
    }

    /// Waits until a lost guard has blocked recovery for so long that this handle's streams give up.
    #[doc(hidden)]
    pub async fn recovery_blocked(&self) {
        let client = self.recovering_client().filter(|client| !client.lets_calls_wait());
        let Some(client) = client else { return pending().await };
        if !client.recovered(|| client.stalled_by().is_some()).await {
            pending().await
        }
    }

    /// Waits like [`Handle::recovered`].
    ///
    /// # Errors
    /// Returns the reason why `recovered` would return `false`.
    #[doc(hidden)]
    pub async fn until_recovered(&self) -> Result<(), ResourceError> {
        let waits = self.waiting_client().is_some();
        self.next_session(if waits { Patience::Unlimited } else { Patience::Limited }).await
    }

    /// Waits until a call that failed with `error` can be retried, in this session or the next one.
    ///
    /// # Errors
    /// Returns `error` if retrying can't help, and [`ResourceError::RecoveryBlocked`] if a lost guard keeps
    /// the next session from opening.
    #[doc(hidden)]
    pub async fn wait_to_retry(
        &self,
        error: ResourceError,
        backoff: &mut Backoff,
    ) -> Result<(), ResourceError> {
        if !is_retryable(&error) {
            return Err(error);
        }
        if !is_between_sessions(&error) {
            backoff.pause(&*self.open_instance().session).await;
        }
        self.until_recovered().await.map_err(|end| if is_between_sessions(&end) { error } else { end })
    }

    /// Runs `call` repeatedly until it succeeds or retrying can't help.
    ///
    /// The call must be idempotent, because it is retried even after an unknown outcome.
    ///
    /// # Errors
    /// Returns the error of the last attempt.
    #[doc(hidden)]
    pub async fn retry<T, F>(&self, mut call: impl FnMut() -> F) -> Result<T, ResourceError>
    where
        F: Future<Output = Result<T, ResourceError>>,
    {
        let mut backoff = Backoff::default();
        loop {
            let error = match call().await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            self.wait_to_retry(error, &mut backoff).await?;
        }
    }
}
