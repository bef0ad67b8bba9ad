//! Runs a user's command while this process holds a *grant*, which is something that it can lose, such as a
//! lock.
//!
//! [`run`] starts the command, forwards signals to it, and gives it the terminal when it needs it. If the
//! grant is lost, the command and all of its descendants are terminated.
//!
//! ```text
//! atomix lock run            holds the lock; leads or shares the shell's process group
//! └── atomix supervise       leads the command's process group, adopts orphans, outlives a killed parent
//!     └── the command        and the processes that it starts
//! ```
//!
//! The *supervisor* is a separate process so that the command is terminated in time even if the *parent*,
//! which holds the grant, is killed or stopped. The supervisor is also a subreaper, so processes that leave
//! the process group or session remain its descendants and can still be killed.

#[cfg(not(target_os = "linux"))]
mod absent;
#[cfg(target_os = "linux")]
mod children;
#[cfg(target_os = "linux")]
mod command;
#[cfg(target_os = "linux")]
mod deadline;
#[cfg(all(test, target_os = "linux"))]
mod deadlines;
#[cfg(target_os = "linux")]
mod descendants;
mod description;
mod grace;
mod grant;
#[cfg(target_os = "linux")]
mod killer;
#[cfg(target_os = "linux")]
mod link;
#[cfg(target_os = "linux")]
mod siblings;
#[cfg(target_os = "linux")]
pub(crate) mod supervisor;
#[cfg(target_os = "linux")]
mod table;
#[cfg(target_os = "linux")]
mod terminal;
#[cfg(target_os = "linux")]
mod watch;

use std::io;

use atomix::{Atomix, Loss, SessionEnd};

#[cfg(not(target_os = "linux"))]
pub(crate) use self::absent::{supervisor, watch};
pub(crate) use self::description::{Ending, Environment, Interrupt, Job, Status};
pub(crate) use self::grace::{check_granted_timeout, grace, timeout_becomes_too_short};
pub(crate) use self::grant::Grant;
#[cfg(target_os = "linux")]
pub(crate) use self::watch::run as watch;
use crate::args::{self, At};
use crate::client::session;
use crate::exit::{Exit, Failure, Result, bail, failure};
use crate::output::stderr;
use crate::signals::Signals;

/// Fails on systems where we can't guarantee that all of a command's processes exit before its grant passes
/// to another client.
pub(crate) fn ensure_supported() -> Result {
    if !cfg!(target_os = "linux") {
        bail!(
            Usage,
            "this command requires Linux to supervise the program that it runs: run it in a Linux \
             container, or use the `atomix` crate"
        );
    }
    Ok(())
}

/// Waits for a grant, runs the command while holding it, and returns the command's exit code.
///
/// Fails if the grant can't be acquired or is lost, or if a signal interrupts this process.
pub(crate) async fn run<G: Grant>(
    at: &At,
    args: &args::Job,
    request: impl AsyncFnOnce(&Atomix) -> Result<(G, Environment)>,
) -> Result<u8> {
    run_with(&mut Signals::to_pass_on(at.cluster.exit_with_stdin)?, at, args, request).await
}

/// Like [`run`], but uses signal handlers that the caller already installed.
pub(crate) async fn run_with<G: Grant>(
    signals: &mut Signals,
    at: &At,
    args: &args::Job,
    request: impl AsyncFnOnce(&Atomix) -> Result<(G, Environment)>,
) -> Result<u8> {
    ensure_supported()?;
    let grace = grace(args.grace, args.session_timeout)?;
    let atomix = signals.interrupt(session::connect(&at.cluster, args.session_timeout, G::RECOVERS)).await?;
    let acquire = async {
        // Skip the session timeout check if the client reacquires the grant after losing its session, as it
        // does for a group membership. The command then doesn't depend on the timeout.
        if !G::RECOVERS {
            check_granted_timeout(&atomix, grace)?;
        }
        request(&atomix).await
    };
    let result = match signals.interrupt(Box::pin(acquire)).await {
        Ok((grant, environment)) => hold(grant, &Job::new(at, args, grace, environment), signals).await,
        Err(failure) => Err(failure),
    };
    close(&atomix, at, result).await
}

/// Closes the session after the command finishes, and returns `result`. After a lost grant or an interrupt,
/// waits only briefly for the cluster.
pub(crate) async fn close(atomix: &Atomix, at: &At, result: Result<u8>) -> Result<u8> {
    let result = session::explained(atomix, result);
    let is_urgent =
        matches!(&result, Err(failure) if matches!(failure.exit, Exit::LockLost | Exit::Interrupted));
    session::close(atomix, if is_urgent { session::CLOSE_TIMEOUT } else { at.cluster.timeout }).await;
    result
}

/// Runs the command until it and all of its descendants exit, and then releases the grant. With
/// `--command-only`, the descendants may keep running.
///
/// A lost grant is dropped rather than released, because the cluster may be unreachable and waiting for a
/// response could take a long time.
pub(crate) async fn hold<G: Grant>(grant: G, job: &Job<'_>, signals: &mut Signals) -> Result<u8> {
    let path = &job.at.path;
    let lost = |when: &str| Err(failure!(LockLost, "{path} was lost {when}"));
    // The grant may have expired unnoticed while this process was paused.
    if grant.valid_for() <= job.grace {
        return lost("before the command was started: retry");
    }
    let interrupt = async || Interrupt::PassOn(signals.next().await);
    let result = match watch(job, || grant.valid_for(), grant.lost(), interrupt).await {
        Err(error) => return Err(unsupervised(&error)),
        Ok(Ending::Lost) => return lost(&format!("and the command was stopped: {}", reason_of_loss(&grant))),
        Ok(_) if grant.valid_for().is_zero() => {
            return lost(
                "before the command finished, so another client may have held it at the same time: check \
                 what the command did",
            );
        }
        Ok(Ending::Interrupted) => Err(failure!(Interrupted, "interrupted")),
        Ok(Ending::Exited(status)) => Ok(status.code),
    };
    if let Err(error) = grant.give_back(result == Ok(0)).await {
        // Only print a message, so that the command's exit code is preserved.
        stderr::tell(format_args!(
            "can't release {path}: {error}; the cluster will release it when the session ends"
        ));
    }
    result
}

/// Returns the reason why a grant was lost, or a list of likely reasons if the exact one is unknown.
fn reason_of_loss<G: Grant>(grant: &G) -> &'static str {
    match grant.loss() {
        Some(Loss::Revoked) => "an operator revoked it",
        Some(Loss::SessionEnded(SessionEnd::EndedByOperator | SessionEnd::RevocationIgnored)) => {
            "an operator caused this client's session to end (the server logs show which operator)"
        }
        _ => G::LOSS,
    }
}

/// Converts an error from [`watch()`] into a failure that includes advice.
pub(crate) fn unsupervised(error: &io::Error) -> Failure {
    let advice = "check the limits on processes and open files (`ulimit -a`)";
    failure!("can't start a process to supervise the command: {error}; {advice}")
}
