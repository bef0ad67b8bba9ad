//! `atomix txn`. It shares the parser and the operations with the HTTP API: see `atomix_http::transactions`.

mod answer;
mod input;

use std::time::Duration;

use atomix::{Atomix, Error, NotDone, QueueError, ResourceError, Right, TransactionError};
use atomix_http::transactions::{Handles, NotOpened, Place, Plan, Report, attempt};
use tokio::time::Instant;

use crate::args::Txn;
use crate::client::{session, sizes};
use crate::exit::{Exit, Failure, Result, changes, failure, note, try_write};
use crate::output::durations::exact;
use crate::resources::tasks::fail_permanently;

/// The outcome of a transaction that either committed or had an unmet condition.
pub(super) enum Outcome<'a> {
    Done(Report),
    Unmet(&'a Place),
}

/// Runs `atomix txn`. Returns the exit code.
pub(crate) async fn run(args: Txn) -> Result<u8> {
    let json = input::read(args.transaction.as_deref(), args.file.as_deref())?;
    let plan = Plan::parse(&json).map_err(|message| Failure::new(Exit::Usage, message))?;
    plan.check_length().map_err(|message| failure!("{message}"))?;
    sizes::note_input(&json);
    changes::expect(plan.first_effect().is_some());
    let execute = async |atomix: &Atomix| execute(atomix, &plan, args.cluster.timeout).await;
    match session::with(&args.cluster, execute).await? {
        Outcome::Done(report) => {
            answer::print(&report, args.json);
            Ok(Exit::Ok as u8)
        }
        Outcome::Unmet(place) => {
            // Ignore the result of the write, so that the exit code is the same if the pipe is closed.
            if args.json {
                let _ = try_write(answer::unmet(place).as_bytes());
            }
            note(&format!("not done: {place} does not hold; nothing was changed"));
            Ok(Exit::Unmet as u8)
        }
    }
}

pub(super) async fn execute<'a>(atomix: &Atomix, plan: &'a Plan, timeout: Duration) -> Result<Outcome<'a>> {
    let handles = match Handles::open(atomix, plan).await {
        Ok(handles) => handles,
        Err(NotOpened::Missing(place)) => return Ok(Outcome::Unmet(place)),
        Err(NotOpened::Failed(place, error)) => {
            return Err(blame(place, &explained(atomix, &place.path, error).await));
        }
    };
    let lookalikes = plan.lookalikes(&handles).await;
    if let Some((place, found)) = lookalikes.first() {
        note(&format!(
            "warning: {}: your input has a different type than the existing data ({} has {}). In JSON, \
             strings have quotes and numbers don't",
            with_others(place, lookalikes.len()),
            place.path,
            found.describe()
        ));
    }
    if let Some((place, loss)) =
        plan.lossy_edit(&handles).await.map_err(|(place, error)| blame(place, &error.into()))?
    {
        return Err(failure!(
            "{place}: nothing was changed because {loss}: edit this value over HTTP with `tagged=true`"
        ));
    }
    let begin = Instant::now();
    loop {
        let error = match attempt(&handles, plan, |_, _| ()).await {
            Ok(report) => return Ok(Outcome::Done(report)),
            Err(error) => error,
        };
        let Some(place) = error.part().and_then(|part| plan.place_of(part)) else {
            return Err(Error::from(error).into());
        };
        if let Some(QueueError::Step(refusal)) = error.reason().and_then(|reason| reason.downcast_ref())
            && refusal.is_permanent()
        {
            return Err(blame(place, &fail_permanently(refusal.to_string())));
        }
        let failure = match error {
            TransactionError::Unmet(_) => return Ok(Outcome::Unmet(place)),
            TransactionError::Conflict(_) if begin.elapsed() < timeout => continue,
            TransactionError::Conflict(_) => failure!(
                "not done: this read kept conflicting with concurrent writes for {}; retry, or move the \
                 read into a read-only transaction",
                exact(timeout)
            ),
            TransactionError::Refused(_, reason) => failure!("not done: {reason}; nothing was changed"),
            TransactionError::Failed(_, error) => Failure::from(error),
            error => Error::from(error).into(),
        };
        return Err(blame(place, &failure));
    }
}

/// Formats a list of transaction parts for a warning, as the first part followed by "and N more".
fn with_others(first: &Place, count: usize) -> String {
    if count > 1 { format!("{first} and {} more", count - 1) } else { first.to_string() }
}

/// Prefixes a failure's message with the part of the transaction that caused it.
fn blame(place: &Place, failure: &Failure) -> Failure {
    Failure::new(failure.exit, format!("{place}: {failure}"))
}

/// Converts an error from opening a resource. If a client with read permission was denied because the
/// resource would have to be created, adds an explanation.
async fn explained(atomix: &Atomix, path: &str, error: Error) -> Failure {
    let is_forbidden = error == Error::Resource(ResourceError::NotDone(NotDone::Forbidden));
    let mut failure = Failure::from(error);
    // Only call `exists` if the client has read permission. Otherwise, that call would be denied too, and
    // would overwrite the client's record of which permission it was missing when it tried to open the
    // resource.
    let may_read = atomix.missing_right().is_some_and(|missing| missing.right() != Right::Read);
    if is_forbidden && may_read && matches!(atomix.exists(path).await, Ok(None)) {
        failure.message += &format!("; {path} does not exist yet, and a transaction has to create it first");
    }
    failure
}

#[cfg(test)]
mod tests {
    use crate::args::command_line;

    #[test]
    fn the_help_names_each_operation() {
        let help = command_line().find_subcommand("txn").unwrap().get_after_help().unwrap().to_string();
        for name in atomix_http::transactions::operation_names() {
            assert!(help.contains(name), "{name}");
        }
    }
}
