//! `atomix tasks submit`.

use std::path::Path;

use atomix::Atomix;
use atomix::collections::queue::op::{BATCH_TASKS, NAME_BYTES};
use atomix::collections::queue::{Outcome, Submitted, TaskOptions};
use atomix::resource::encoding::{Any, encode_value};
use atomix::resource::limits::COMMAND_BYTES;

use super::{AnyTasks, input, settings};
use crate::args::{Submission, Submit, ValueAt};
use crate::client::{session, sizes};
use crate::exit::{Exit, Failure, Result, bail, ensure, failure, note, say, try_write};
use crate::resources::holders::announced;
use crate::resources::values::{read, typed};

/// The maximum total size of a batch of lines. A batch fits in one command, so the queue adds it atomically.
const BATCH_BYTES: usize = COMMAND_BYTES / 8;
/// An upper bound on the size of a command, not counting its task, key, group and headers.
const COMMAND_OVERHEAD: usize = 64;
/// The estimated size of a header, not counting its name and value.
const HEADER_OVERHEAD: usize = 16;

impl Submission {
    pub(super) fn for_task(&self) -> TaskOptions {
        let options =
            TaskOptions::new().delay(self.delay.unwrap_or_default()).priority(self.priority.unwrap_or(0));
        let options = self.key.iter().fold(options, TaskOptions::key);
        let options = self.group.iter().fold(options, TaskOptions::group);
        let options = self.header.iter().fold(options, |options, (name, value)| options.header(name, value));
        if self.rerun { options.rerun() } else { options }
    }

    /// Fails if the flags contradict each other. `has_keys` is `true` if tasks get keys even without `--key`.
    pub(super) fn check(&self, has_keys: bool) -> Result {
        if self.rerun && self.key.is_none() && !has_keys {
            bail!(Usage, "--rerun only applies to tasks that have a key: add --key");
        }
        Ok(())
    }

    /// Estimates how many bytes the group and headers add to each task.
    fn bytes(&self) -> usize {
        let headers = self.header.iter().map(|(name, value)| name.len() + value.len() + HEADER_OVERHEAD);
        headers.chain(self.group.as_ref().map(String::len)).sum()
    }
}

impl Submit {
    fn task_options(&self) -> TaskOptions {
        self.keep_result.into_iter().fold(self.options.for_task(), TaskOptions::keep_result)
    }
}

pub(super) async fn run(args: &Submit) -> Result {
    let ValueAt { at, value, json, .. } = &args.value;
    args.options.check(args.unique)?;
    if let Some(file) = &args.lines {
        return submit_lines(args, file).await;
    }
    let task = read(value.as_deref(), None, *json)?;
    session::with(&at.cluster, async |atomix| submit_one(atomix, args, &task).await).await
}

pub(super) async fn submit_one(atomix: &Atomix, args: &Submit, task: &Any) -> Result {
    let ValueAt { at, output, .. } = &args.value;
    let tasks = settings::open(atomix, &at.path, &args.settings).await?;
    if args.outcome {
        return announced(
            atomix,
            &at.path,
            await_outcome(&tasks, task, args.task_options(), output.is_json()),
        )
        .await;
    }
    // Use the plain operation when possible, because servers of every version support it.
    if !args.long && args.keep_result.is_none() && args.options == Submission::default() {
        return Ok(tasks.submit(task).await?);
    }
    let submitted = tasks.submit_with(task, args.task_options()).await?;
    if !args.long && !submitted.is_new {
        note(&format!("nothing was added: task {} has the same key", submitted.id));
    }
    print_ids(args, &[submitted])
}

async fn await_outcome(tasks: &AnyTasks, task: &Any, options: TaskOptions, is_json: bool) -> Result {
    let outcome = tasks.submit_and_wait_with(task, options).await?;
    let text = match outcome {
        Outcome::Done => "done",
        Outcome::Dead => "dead",
        _ => "removed",
    };
    if is_json {
        say!(r#"{{"outcome":"{text}"}}"#)
    } else {
        say!("{text}")
    }
    ensure(outcome == Outcome::Done, format!("the task didn't complete because it is {text}"))
}

async fn submit_lines(args: &Submit, file: &Path) -> Result {
    let at = &args.value.at;
    let text = input::read(file)?;
    let lines = Vec::from_iter(input::lines(&text));
    if lines.is_empty() {
        note("the input has no tasks");
    }
    let (bytes, number) = check_lines(args, &lines)?;
    session::with(&at.cluster, async |atomix| {
        if bytes > atomix.session().await?.command_bytes() {
            let advice = crate::exit::too_large::advice();
            bail!("not done: line {number} is too long; {advice}");
        }
        submit_batches(atomix, args, &lines).await
    })
    .await
}

/// Submits the numbered lines one batch at a time, and reports how far it got if a batch fails.
pub(super) async fn submit_batches(atomix: &Atomix, args: &Submit, lines: &[(usize, &str)]) -> Result {
    let tasks = settings::open(atomix, &args.value.at.path, &args.settings).await?;
    let mut rest = lines;
    let mut existing = 0;
    while let Some(&(first, _)) = rest.first() {
        let is_first = rest.len() == lines.len();
        let (batch, later) = rest.split_at(batch_length(rest, args.options.bytes()));
        let batch = batch.iter().map(|line| task(args, *line)).collect::<Result<Vec<_>>>()?;
        let submitted = match tasks.submit_all_explained(&batch).await {
            Ok(submitted) => submitted,
            Err(error) if is_first => return Err(error.into()),
            Err(error) if error.is_not_done() => {
                bail!(
                    OutcomeUnknown,
                    "the lines before line {first} were submitted, and the others were not: {error}"
                )
            }
            Err(error) => {
                bail!(
                    OutcomeUnknown,
                    "the lines before line {first} were submitted, and some later ones may have been \
                         too: {error}"
                )
            }
        };
        existing += submitted.iter().filter(|task| !task.is_new).count();
        print_ids(args, &submitted)?;
        rest = later;
    }
    if !args.long && existing > 0 {
        note(&format!(
            "{existing} of {} tasks were not added: the queue already has tasks with the same \
                keys",
            lines.len()
        ));
    }
    Ok(())
}

/// Validates all lines. Returns the command size and line number of the largest task.
fn check_lines(args: &Submit, lines: &[(usize, &str)]) -> Result<(usize, usize)> {
    let mut longest = (0, 0);
    for &(number, line) in lines {
        let (value, _) = task(args, (number, line))?;
        let encoded = encode_value(&value).map_err(|error| failure!("not done: line {number}: {error}"))?;
        let key = if args.unique { line } else { args.options.key.as_deref().unwrap_or_default() };
        let bytes = encoded.len() + key.len() + args.options.bytes() + COMMAND_OVERHEAD;
        if bytes > longest.0 {
            sizes::note_input(&value);
            longest = (bytes, number);
        }
    }
    Ok(longest)
}

/// Parses a line into a task and its options.
fn task(args: &Submit, (number, line): (usize, &str)) -> Result<(Any, TaskOptions)> {
    if args.unique && line.len() > NAME_BYTES {
        bail!(
            Usage,
            "line {number} is too long for --unique: the line is used as the task's key, which is \
             limited to {NAME_BYTES} bytes"
        );
    }
    let in_line = |failure: Failure| Failure::new(Exit::Usage, format!("line {number}: {failure}"));
    let value = typed(line, args.value.json).map_err(in_line)?;
    let options = args.task_options();
    Ok((value, if args.unique { options.key(line) } else { options }))
}

/// Returns how many lines from the start of `lines` go into the next batch.
fn batch_length(lines: &[(usize, &str)], extra_bytes: usize) -> usize {
    let mut bytes = 0;
    let fitting = lines.iter().take(BATCH_TASKS).take_while(|(_, line)| {
        bytes += line.len() + extra_bytes;
        bytes <= BATCH_BYTES
    });
    fitting.count().max(1)
}

/// Prints the task IDs for `--long`. A closed pipe isn't an error, so the remaining tasks are still
/// submitted.
fn print_ids(args: &Submit, submitted: &[Submitted]) -> Result {
    if !args.long {
        return Ok(());
    }
    let line = |Submitted { id, is_new, .. }: &Submitted| {
        if args.value.json || args.value.output.is_json() {
            let number = serde_json::json!(atomix_http::json::TaskNumber(id.0));
            format!("{{\"id\":{number},\"added\":{is_new},\"id_text\":\"{id}\"}}\n")
        } else {
            format!("{id}\t{}\n", if *is_new { "added" } else { "exists" })
        }
    };
    try_write(String::from_iter(submitted.iter().map(line)).as_bytes()).map(drop)
}
