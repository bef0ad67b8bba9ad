//! `atomix txn`.
//!
//! | module | content |
//! |---|---|
//! | `input` | from an argument, a file or standard input to JSON |
//! | `plan`, `fields` | from JSON to parts, and the fields of one part |
//! | `conditions`, `reads`, `effects` | the operations of each list, and their calls of the library |
//! | `handles`, `compared` | the open resources, and the equality of values |
//! | `answer` | how results are printed |

mod answer;
mod compared;
mod conditions;
mod effects;
mod fields;
mod handles;
mod input;
mod plan;
mod reads;

use std::time::{Duration, Instant};

use atomix::{Atomix, Transaction, TransactionError};

use self::answer::Report;
use self::handles::Handles;
use self::plan::{Place, Plan};
use super::tasks::forms::exact;
use crate::args::Txn;
use crate::client::session;
use crate::exit::{Exit, Failure, Result, changes, failure, note, try_write};

/// Exit code if a condition does not hold. [`Exit`] is released, and can't get a variant.
const UNMET: u8 = 10;

/// The end of a transaction that the cluster has decided.
enum Outcome<'a> {
    Done(Report),
    Unmet(&'a Place),
}

/// Runs the command. Returns the exit code.
pub(crate) async fn run(args: Txn) -> Result<u8> {
    let plan = Plan::parse(&input::read(args.transaction.as_deref(), args.file.as_deref())?)?;
    changes::expect(!plan.effects.is_empty());
    let execute = async |atomix: &Atomix| execute(atomix, &plan, args.cluster.timeout).await;
    match session::with(&args.cluster, execute).await? {
        Outcome::Done(report) => {
            report.print(args.json);
            Ok(Exit::Ok as u8)
        }
        Outcome::Unmet(place) => {
            // A closed pipe must not turn this outcome into a success, so the write's result is dropped.
            if args.json {
                let _ = try_write(answer::unmet(place).as_bytes());
            }
            note(&format!("not done: {place} does not hold; nothing was changed"));
            Ok(UNMET)
        }
    }
}

async fn execute<'a>(atomix: &Atomix, plan: &'a Plan, timeout: Duration) -> Result<Outcome<'a>> {
    let mut handles = Handles::default();
    for place in plan.places() {
        if !handles.open(atomix, place).await.map_err(|failure| place.blame(failure))? {
            return Ok(Outcome::Unmet(place));
        }
    }
    let begin = Instant::now();
    loop {
        let error = match attempt(&handles, plan).await {
            Ok(report) => return Ok(Outcome::Done(report)),
            Err(error) => error,
        };
        let Some(place) = error.part().and_then(|part| plan.place_of(part)) else {
            return Err(atomix::Error::from(error).into());
        };
        let failure = match error {
            TransactionError::Unmet(_) => return Ok(Outcome::Unmet(place)),
            TransactionError::Conflict(_) if begin.elapsed() < timeout => continue,
            TransactionError::Conflict(_) => failure!(
                "not done: other clients have changed its result again and again for {}; try again, or move \
                 this read into a transaction without effects",
                exact(timeout)
            ),
            TransactionError::Refused(_, reason) => failure!("not done: {reason}; nothing was changed"),
            TransactionError::Failed(_, error) => Failure::from(error),
            error => atomix::Error::from(error).into(),
        };
        return Err(place.blame(failure));
    }
}

/// Adds the parts in the order of [`Plan::places`], and commits them.
async fn attempt(handles: &Handles, plan: &Plan) -> Result<Report, TransactionError> {
    let txn = Transaction::new();
    for (place, condition) in &plan.conditions {
        condition.add(handles, &place.path, &txn);
    }
    // The reads begin before the effects are added, so they show the state before the transaction.
    let reads = Vec::from_iter(plan.reads.iter().map(|(place, read)| read.begin(handles, &place.path, &txn)));
    let results = plan.effects.iter().map(|(place, effect)| effect.add(handles, &place.path, &txn));
    let results = Vec::from_iter(results);
    let reads = futures_util::future::try_join_all(reads).await?;
    let index = txn.commit().await?;
    let effects = results.iter().map(|result| result()).collect::<Result<Vec<_>, _>>()?;
    Ok(Report { version: (!effects.is_empty()).then_some(index), reads, effects })
}
