//! A command that runs while this process holds a grant that it can lose, such as a lock.
//!
//! [`run`] starts the command, passes signals on to it, gives it the terminal when it reads from it, and ends
//! it with all processes that it started when the grant is lost.
//!
//! ```text
//! atomix lock run            holds the lock; leads or shares the shell's process group
//! └── atomix supervise       leads the command's process group, adopts orphans, outlives a killed parent
//!     └── the command        and the processes that it starts
//! ```
//!
//! The supervisor is a separate process, so that the command also ends in time when its parent is killed or
//! stopped. It is a subreaper: processes that leave the process group or the session stay its descendants,
//! and end with it.

#[cfg(not(target_os = "linux"))]
mod absent;
#[cfg(target_os = "linux")]
mod children;
#[cfg(target_os = "linux")]
mod command;
#[cfg(target_os = "linux")]
mod deadline;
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

/// Fails on systems that can't make sure that all processes of a command end before its grant passes on.
pub(crate) fn ensure_supported() -> Result {
    if !cfg!(target_os = "linux") {
        bail!(
            Usage,
            "this command needs Linux to supervise the program that it runs: use a Linux container, or the \
             `atomix` crate"
        );
    }
    Ok(())
}

/// Waits for a grant, runs the command while this process holds it, and returns the exit code of the command.
/// Fails if there is no grant, if the grant was lost, or if a signal ends this process.
pub(crate) async fn run<G: Grant>(
    at: &At,
    args: &args::Job,
    request: impl AsyncFnOnce(&Atomix) -> Result<(G, Environment)>,
) -> Result<u8> {
    run_with(&mut Signals::to_pass_on(at.cluster.exit_with_stdin)?, at, args, request).await
}

/// As [`run`], with signals that the caller listens for already.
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
        // A grant that survives the loss of its session doesn't depend on the session timeout.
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

/// Closes the session of a command that has ended with this result.
pub(crate) async fn close(atomix: &Atomix, at: &At, result: Result<u8>) -> Result<u8> {
    let result = session::explained(atomix, result);
    let is_urgent =
        matches!(&result, Err(failure) if matches!(failure.exit, Exit::LockLost | Exit::Interrupted));
    session::close(atomix, if is_urgent { session::CLOSE_TIMEOUT } else { at.cluster.timeout }).await;
    result
}

/// Runs the command until it has ended with all processes that it started. With `--command-only`, those may
/// continue. Then gives the grant back. A lost grant is only dropped: the cluster may be out of reach, and an
/// answer could take long.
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
        // The exit code of the command stays.
        stderr::tell(format_args!(
            "can't release {path}: {error}; the cluster will release it when the session ends"
        ));
    }
    result
}

/// Returns why a grant was lost, or the probable reasons.
fn reason_of_loss<G: Grant>(grant: &G) -> &'static str {
    match grant.loss() {
        Some(Loss::Revoked) => "an operator revoked it",
        Some(Loss::SessionEnded(SessionEnd::EndedByOperator | SessionEnd::RevocationIgnored)) => {
            "an operator's action ended this client's session, and the servers' logs say who it was"
        }
        _ => G::LOSS,
    }
}

/// Returns the failure for an error of [`watch()`].
pub(crate) fn unsupervised(error: &io::Error) -> Failure {
    let advice = "check the limits on processes and open files (`ulimit -a`)";
    failure!("can't start a process to supervise the command: {error}; {advice}")
}
