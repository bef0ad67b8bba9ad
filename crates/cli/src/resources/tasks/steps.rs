//! The subcommands that a worker's command calls: `step`, `sleep`, `progress` and `return`.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

use atomix::collections::queue::StepRefusal;
use atomix::collections::queue::op::Begun;
use atomix::resource::encoding::{Any, decode_value, encode_value};
use atomix::{Index, QueueError};
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::process::Command;

use super::AnyTasks;
use super::report::Report;
use crate::args::{At, InHandler, NamedStep};
use crate::exit::{Exit, Failure, Result, bail, failure, say, write};
use crate::output::durations::rough;
use crate::output::text::{excerpt, shown};
use crate::resources::values::{self, JSON_BYTES};

/// Runs one of the subcommands. Returns the exit code.
pub(super) async fn run(args: &InHandler) -> Result<u8> {
    Report::check_running()?;
    match args {
        InHandler::Step { step, json, command } => return run_step(step, *json, command).await,
        InHandler::Sleep { step, duration } => {
            if let Begun::Sleeping { ms } = begin(step, Some(*duration)).await? {
                Report::Sleep(ms).write()?;
                bail!("the task will continue in {}", rough(Duration::from_millis(ms)));
            }
        }
        InHandler::Progress { at, value, json } => {
            let value = encode_value(&values::read(value.as_deref(), None, *json)?);
            let value = value.map_err(|error| failure!(Usage, "the progress can't be encoded: {error}"))?;
            call(at, async |tasks, token| tasks.progress_for_caller(token, value).await).await?;
        }
        InHandler::Return { value, json } => {
            Report::Result(values::read(value.as_deref(), None, *json)?).write()?
        }
    }
    Ok(Exit::Ok as u8)
}

pub(super) fn outside_worker() -> Failure {
    failure!(Usage, "only the command of `atomix tasks work` or `atomix tasks run` can use this subcommand")
}

async fn run_step(step: &NamedStep, is_json: bool, command: &[OsString]) -> Result<u8> {
    let NamedStep { at, name } = step;
    let output = match begin(step, None).await? {
        Begun::Stored(output) => output,
        Begun::Run { key } => {
            let (code, printed) = capture(command, &key).await.map_err(|error| {
                failure!(Usage, "can't run the command of step `{}`: {error}", excerpt(name))
            })?;
            if code != 0 {
                return Ok(code);
            }
            let Some(output) = parse(printed, is_json).and_then(|output| encode_value(&output).ok()) else {
                return Err(fail_permanently(format!(
                    "the output of step `{}` isn't valid JSON",
                    excerpt(name)
                )));
            };
            let finish = async |tasks: AnyTasks, token| {
                tasks.finish_step_for_caller(token, name, output.clone()).await
            };
            call(at, finish).await?.unwrap_or(output)
        }
        Begun::Sleeping { .. } | Begun::Slept => return Err(QueueError::Step(StepRefusal::OtherKind).into()),
    };
    match decode_value(&output).map_err(|error| failure!("can't decode step `{}`: {error}", excerpt(name)))? {
        Any::Bytes(bytes) if !is_json => write(&bytes),
        value => say!("{}", shown(&value, is_json)),
    }
    Ok(Exit::Ok as u8)
}

async fn begin(NamedStep { at, name }: &NamedStep, sleep: Option<Duration>) -> Result<Begun> {
    // The client never sends a command twice, so the number only has to differ from those of other calls.
    let number = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
    call(at, async |tasks, token| tasks.begin_step_for_caller(token, name, number, sleep).await).await
}

/// Makes a request in the name of the attempt for which this process was started.
async fn call<T>(at: &At, request: impl AsyncFnOnce(AnyTasks, Index) -> Result<T, QueueError>) -> Result<T> {
    let token = std::env::var("ATOMIX_TASK_TOKEN").ok().and_then(|token| token.parse().ok());
    let token = Index(token.ok_or_else(outside_worker)?);
    let reply = at.find(async |tasks: AnyTasks| match request(tasks, token).await {
        Err(QueueError::Step(StepRefusal::Lost)) => Ok(None),
        Err(QueueError::Step(refusal)) if refusal.is_permanent() => {
            Err(fail_permanently(refusal.to_string()))
        }
        reply => Ok(Some(reply?)),
    });
    reply.await?.ok_or_else(|| failure!(LockLost, "this attempt doesn't hold a task of {}", at.path))
}

/// Tells this process's worker, if it has one, not to retry the task, because that would only repeat a step's
/// work.
pub(crate) fn fail_permanently(error: String) -> Failure {
    // The step's own error is the more useful one to print.
    let _ = Report::Dead(error.clone()).write();
    failure!("{error}")
}

/// Runs a step's command. Returns its exit code and as much of its output as any valid output can have.
async fn capture(command: &[OsString], key: &str) -> io::Result<(u8, Vec<u8>)> {
    let mut program = Command::new(&command[0]);
    let mut child = program.args(&command[1..]).env("ATOMIX_STEP_KEY", key).stdout(Stdio::piped()).spawn()?;
    let mut printed = Vec::new();
    if let Some(mut stdout) = child.stdout.take() {
        (&mut stdout).take(JSON_BYTES as u64).read_to_end(&mut printed).await?;
        copy(&mut stdout, &mut sink()).await?;
    }
    let status = child.wait().await?;
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    Ok((code.and_then(|code| code.try_into().ok()).unwrap_or(u8::MAX), printed))
}

fn parse(printed: Vec<u8>, is_json: bool) -> Option<Any> {
    match String::from_utf8(printed) {
        Ok(text) => values::typed(text.strip_suffix('\n').unwrap_or(&text), is_json).ok(),
        Err(error) => (!is_json).then(|| Any::Bytes(error.into_bytes().into())),
    }
}
