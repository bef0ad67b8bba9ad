//! The grace period is the time that a command is given to exit before another client could acquire its lock
//! or task. A command may keep running only while its session is guaranteed to outlast the grace period.

use std::future::pending;
use std::sync::Once;
use std::time::Duration;

use atomix::Atomix;
use atomix::resource::limits::CLOCK_DRIFT;

use crate::exit::{Failure, Result, bail};
use crate::output::durations::exact;
use crate::output::stderr;

/// The default grace period is this long, or the session timeout divided by [`DEFAULT_DIVISOR`] if that is less.
const DEFAULT: Duration = Duration::from_secs(1);
const DEFAULT_DIVISOR: u32 = 5;
/// The grace period must not exceed the session timeout divided by this number. A client renews its session
/// three times per timeout, so with a longer grace period, even a slightly late renewal could stop the
/// command.
const MAX_DIVISOR: u32 = 3;

/// Returns the grace period. Fails if it is too long for the requested session timeout.
pub(crate) fn grace(wanted: Option<Duration>, session_timeout: Duration) -> Result<Duration> {
    let longest = session_timeout / MAX_DIVISOR;
    if wanted.is_some_and(|grace| grace > longest) {
        let advice =
            format!("reduce it to {} ms or less, or increase --session-timeout", longest.as_millis());
        bail!(Usage, "--grace is longer than a third of --session-timeout: {advice}");
    }
    Ok(wanted.unwrap_or(DEFAULT.min(session_timeout / DEFAULT_DIVISOR)))
}

/// Checks the grace period against the session timeout that the servers granted, which can be shorter than the
/// requested one.
///
/// Fails if no command could ever start. Warns once if commands can start but may be stopped early.
pub(crate) fn check_granted_timeout(atomix: &Atomix, grace: Duration) -> Result {
    static WARNED: Once = Once::new();
    if let Some(granted) = atomix.granted_session_timeout()
        && let Some(warning) = compare(grace, granted)?
    {
        WARNED.call_once(|| stderr::tell(format_args!("warning: {warning}")));
    }
    Ok(())
}

/// Calls [`check_granted_timeout`] again whenever the session's state changes, which includes opening a new
/// session. Returns only when the check fails.
pub(crate) async fn timeout_becomes_too_short(atomix: &Atomix, grace: Duration) -> Failure {
    let mut states = atomix.states();
    loop {
        if let Err(failure) = check_granted_timeout(atomix, grace) {
            return failure;
        }
        if states.changed().await.is_err() {
            return pending().await;
        }
    }
}

/// Returns a warning or a failure if `grace` is too long for the `granted` session timeout.
fn compare(grace: Duration, granted: Duration) -> Result<Option<String>> {
    let longest = granted / MAX_DIVISOR;
    if grace <= longest {
        return Ok(None);
    }
    let explain = |consequence: &str| {
        format!(
            "the servers limit the session timeout to {}, so with a grace period of {} {consequence}: set --grace \
             to {}ms or less, or raise the servers' `longest-session-timeout` (`reader-session-timeout` for \
             read-only clients)",
            exact(granted),
            exact(grace),
            longest.as_millis(),
        )
    };
    // The client treats its session as valid for less than the full timeout, to allow for drift between its
    // clock and the leader's.
    let longest_validity = granted.mul_f64((1.0 - CLOCK_DRIFT) / (1.0 + CLOCK_DRIFT));
    if grace >= longest_validity {
        bail!(Usage, "{}", explain("the command can never start"));
    }
    Ok(Some(explain("the command may be stopped even while the cluster is healthy")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    #[test]
    fn the_grace_period_is_far_from_what_a_session_in_good_health_has_left() {
        let seconds = Duration::from_secs;
        assert_eq!(grace(None, seconds(60)), Ok(seconds(1)));
        assert_eq!(grace(None, seconds(1)), Ok(Duration::from_millis(200)));
        assert_eq!(grace(Some(seconds(2)), seconds(6)), Ok(seconds(2)));
        assert_eq!(grace(Some(seconds(2)), seconds(5)).map_err(|failure| failure.exit), Err(Exit::Usage));
    }

    #[test]
    fn a_shortened_timeout_is_an_error_only_if_no_command_can_start() {
        for (grace, expected) in [
            (3_333, Ok(false)),
            (3_334, Ok(true)),
            (9_000, Ok(true)),
            (9_100, Err(Exit::Usage)),
            (15_000, Err(Exit::Usage)),
        ] {
            let result = compare(Duration::from_millis(grace), Duration::from_secs(10));
            let warns = result.map(|warning| warning.is_some()).map_err(|failure| failure.exit);
            assert_eq!(warns, expected, "{grace} ms");
        }
    }
}
