//! The subcommands that print tasks and a queue's status. Listings are fetched a page at a time, so they work
//! for queues of any length.

use std::time::Duration;

use atomix::collections::queue::{TaskCounts, TaskState};
use atomix_http::json::{MAX_EXACT, TaskNumber};
use serde_json::json;

use super::forms::{self, HEADS, Task};
use super::{AnyTasks, manage, schedule, settings};
use crate::args::{ChosenTask, ListedState, ResourceQuery, TaskList};
use crate::exit::{Result, note, say};
use crate::output::durations;
use crate::output::table::Table;
use crate::output::text::field;

/// The default number of tasks to show for each state in a table.
const LIMIT: u64 = 100;
/// The maximum number of rows to buffer. Longer lists are printed as several tables.
const TABLE_ROWS: usize = 1_000;
/// The text output of `status` mentions the oldest task only if it has been due for at least this long.
const NOTABLE_WAIT: Duration = Duration::from_secs(60);

/// Runs `atomix tasks list`.
pub(super) async fn run(args: &TaskList) -> Result {
    let ResourceQuery { at, json } = &args.look;
    let limit = args.limit.unwrap_or(if args.all || *json { u64::MAX } else { LIMIT });
    let wants = |state| args.state.is_empty() || args.state.contains(&state);
    let wants_waiting = wants(ListedState::Waiting);
    let states = [
        (TaskState::InHand, "in hand", wants(ListedState::InHand)),
        (TaskState::Waiting, "waiting", wants_waiting || wants(ListedState::Unreadable)),
        (TaskState::Dead, "dead", wants(ListedState::Dead)),
    ];
    let mut rows = Rows::default();
    let cut = at.find(async |tasks: AnyTasks| {
        let mut cut = Vec::new();
        for (state, words, _) in states.into_iter().filter(|(.., is_wanted)| *is_wanted) {
            let mut count = 0;
            let print = |task: &Task| {
                if state == TaskState::Waiting && !wants_waiting && !task.is_unreadable {
                    return true;
                }
                count += 1;
                if count > limit {
                    cut.push(words);
                } else if *json {
                    say!("{}", forms::as_json(task));
                } else {
                    rows.push(task);
                }
                count <= limit
            };
            each(&tasks, state, print).await?;
        }
        Ok(cut)
    });
    let cut = cut.await?;
    if !json && (!rows.waiting.is_empty() || !rows.has_printed) {
        rows.print();
    }
    if !cut.is_empty() {
        note(&format!(
            "more than {limit} tasks are {}: use --limit or --all to see more",
            cut.join(", and ")
        ));
    }
    Ok(())
}

/// Buffers rows so that their columns can be aligned when they are printed.
#[derive(Default)]
struct Rows {
    waiting: Vec<[String; HEADS.len()]>,
    has_printed: bool,
}

impl Rows {
    fn push(&mut self, task: &Task) {
        self.waiting.push(forms::row(task));
        if self.waiting.len() == TABLE_ROWS {
            self.print();
        }
    }

    fn print(&mut self) {
        let mut table = Table::new(HEADS);
        for row in self.waiting.drain(..) {
            table.row(row);
        }
        say!("{}", table.to_string().trim_end());
        self.has_printed = true;
    }
}

/// Calls `visit` for each task in the given state, and stops early if it returns `false`.
async fn each(tasks: &AnyTasks, state: TaskState, mut visit: impl FnMut(&Task) -> bool) -> Result {
    let mut after = None;
    loop {
        let page = tasks.list(state, after).await?;
        if page.is_empty() || !page.iter().all(&mut visit) {
            return Ok(());
        }
        after = page.last().map(|task| task.id);
    }
}

/// Runs `atomix tasks show`.
pub(super) async fn show(chosen: &ChosenTask, json: bool) -> Result {
    let task = chosen.at.find(async |tasks: AnyTasks| chosen.get(&tasks).await).await?;
    let task = task.ok_or_else(|| manage::absent(chosen))?;
    say!("{}", if json { forms::as_json(&task) } else { forms::as_text(&task) });
    Ok(())
}

/// Runs `atomix tasks dead`.
pub(super) async fn dead(ResourceQuery { at, json }: &ResourceQuery, long: bool) -> Result {
    if long {
        let print = |task: &Task| {
            say!("{}", if *json { forms::as_json(task) } else { forms::dead_line(task) });
            true
        };
        return at.find(async |tasks: AnyTasks| each(&tasks, TaskState::Dead, print).await).await;
    }
    for dead in at.find(async |tasks: AnyTasks| Ok(tasks.dead().await?)).await? {
        let reason = atomix_http::json::reason(dead.returned);
        let id = dead.id;
        let attempts = dead.attempts;
        let task = field(&dead.task?, *json);
        if *json {
            // Keep the released format, which has `id_text` only for a large ID.
            let text = if id.0 > MAX_EXACT { format!(r#","id_text":"{id}""#) } else { String::new() };
            let id = json!(TaskNumber(id.0));
            say!(r#"{{"id":{id},"attempts":{attempts},"reason":"{reason}","task":{task}{text}}}"#);
        } else {
            say!("{id}\t{attempts}\t{reason}\t{task}");
        }
    }
    Ok(())
}

/// Runs `atomix tasks status`.
pub(super) async fn status(ResourceQuery { at, json }: &ResourceQuery) -> Result {
    let found = at.status(async |tasks: AnyTasks| {
        let (counts, inspection, schedules, is_paused, longest_wait) = tokio::try_join!(
            tasks.counts(),
            tasks.inspect(),
            tasks.schedules(),
            tasks.is_paused(),
            tasks.longest_wait()
        )?;
        let resumes_in = if is_paused { tasks.resumes_in().await? } else { None };
        Ok((counts, inspection.settings, schedules, (is_paused, resumes_in), longest_wait))
    });
    let (found, named) = found.await?;
    if found.is_none() && !json {
        say!("unused");
        return Ok(());
    }
    let (counts, settings, schedules, (is_paused, resumes_in), longest_wait) = found.unwrap_or_default();
    let TaskCounts { due, delayed, unreadable, in_hand, dead, .. } = counts;
    schedule::warn_of_stored(&schedules);
    if *json {
        let status = json!({
            "due": due,
            "delayed": delayed,
            "unreadable": unreadable,
            "in_hand": in_hand,
            "dead": dead,
            "paused": is_paused,
            "resumes_in_ms": resumes_in.map(forms::milliseconds),
            "longest_wait_ms": forms::milliseconds(longest_wait),
            "settings": settings::as_json(&settings),
            "schedules": Vec::from_iter(schedules.iter().map(schedule::as_json)),
        });
        say!("{}", named.within(status));
        return Ok(());
    }
    say!("{due} due, {delayed} delayed, {unreadable} unreadable, {in_hand} in hand, {dead} dead");
    if let Some(left) = resumes_in {
        say!("the queue is paused, and resumes in {}", durations::rough(left));
    } else if is_paused {
        say!("the queue is paused: workers won't receive any tasks until you run `atomix tasks resume`");
    }
    if longest_wait >= NOTABLE_WAIT {
        say!("the oldest task has been due for {}", durations::rough(longest_wait));
    }
    if unreadable > 0 {
        say!(
            "unreadable tasks are waiting for a worker that can decode them: see `atomix tasks list \
             --state unreadable`"
        );
    }
    say!("\n{}", named.below(settings::as_text(&settings)));
    if !schedules.is_empty() {
        say!("\n{}", schedule::as_text(&schedules));
    }
    Ok(())
}
