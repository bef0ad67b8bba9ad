//! Ensures that IDs, fencing tokens and versions keep increasing when data is imported from another cluster.
//!
//! In every release, they are derived from the numbers of log entries. An export can't show whether a folder
//! ever used them, because a lock or ID generator exists only while a client has it open. Unless
//! `--allow-lower-tokens` is set, an import therefore raises this cluster's numbers above the exported one.
//! It asks the leader to skip ahead, or else appends no-ops. If neither works, the [`Signs`] found in the
//! input determine whether the import can continue.
//!
//! The numbers of a restored cluster are so high that IDs exceed 2^53. That affects every application in the
//! destination, so such a skip needs `--allow-large-ids` if the destination has other data.
//!
//! The search for IDs covers paths, keys and values, but recognizes only integers and decimal digits.

use std::sync::Arc;
use std::time::Duration;

use atomix::resource::encoding::Any;
use atomix::resource::is_below;
use atomix::resource::management::no_op;
use atomix::{Atomix, Index, NotDone, ResourceError, Session};
use atomix_http::json::MAX_EXACT;

use super::input::Input;
use crate::exit::{Result, bail, note};
use crate::output::text::name;
use crate::transfer::line::Line;
use crate::transfer::progress;

/// The maximum number of no-ops that an import appends. This many take a few minutes.
const MAX_NO_OPS: u64 = 20_000_000;
const NO_OPS_PER_BATCH: u64 = 1_000;
/// The cluster stores every skip permanently, so an import closes a gap of up to this size with no-ops.
const SMALL_GAP: u64 = 10_000;
/// How often to ask for a skip. A leader that fails can lose one.
const SKIP_ATTEMPTS: usize = 5;
/// How long to pause when the client exceeds its rate limit.
const PAUSE: Duration = Duration::from_millis(100);
/// The resource types whose main purpose is to issue fencing tokens or IDs.
const NUMBERING_KINDS: [&str; 5] = ["lock", "std/lock", "std/election", "std/shards", "std/ids"];
/// A generated ID consists of a log entry's number followed by this many bits.
const ID_BITS: u32 = 12;
/// A restored cluster's log index is at least this high, provided that the machine's clock was correct.
const RESTORED_INDEX: u64 = 1 << 47;
/// Describes in messages what a skip to the numbers of a restored cluster does.
const LARGE_IDS: &str =
    "all new task IDs and generated IDs exceed 2^53, so JavaScript must read them as strings";
/// Explains in messages when it is safe to use `--allow-lower-tokens`.
const WHEN_SAFE: &str = "is safe only if no IDs, fencing tokens or entry versions from the exported cluster \
    are stored in the data, in an application or in another database";

/// Evidence that the exported folders use generated IDs or fencing tokens.
#[derive(Default)]
pub(super) struct Signs {
    /// The path of a resource that issues IDs or tokens.
    resource: Option<String>,
    /// The highest number in the data that could be a generated ID.
    id: u64,
}

impl Signs {
    /// Looks for evidence in one line. `exported` is the log index of the export.
    pub(super) fn search(&mut self, line: &Line, exported: u64) {
        match line {
            Line::Skipped { path, kind } if NUMBERING_KINDS.contains(&kind.as_str()) => {
                self.resource = Some(path.clone());
            }
            Line::Shards { path, .. } => self.resource = Some(path.clone()),
            Line::Map(entry) | Line::Multimap(entry) => {
                self.search_data(&entry.key, exported);
                self.search_data(&entry.value, exported);
            }
            Line::Set(element) | Line::Value(element) => self.search_data(&element.value, exported),
            Line::Long { value, .. } | Line::Item { value, .. } => self.search_data(value, exported),
            Line::Task(task) => {
                self.search_data(&task.value, exported);
                self.search_text(task.key.as_deref().unwrap_or_default(), exported);
            }
            _ => {}
        }
    }

    fn search_data(&mut self, data: &Any, exported: u64) {
        match data {
            Any::Unsigned(number) => self.consider(u64::try_from(*number).unwrap_or_default(), exported),
            Any::Text(text) => self.search_text(text, exported),
            Any::List(elements) => elements.iter().for_each(|element| self.search_data(element, exported)),
            Any::Map(entries) => {
                for (key, value) in entries {
                    self.search_data(key, exported);
                    self.search_data(value, exported);
                }
            }
            _ => {}
        }
    }

    pub(super) fn search_text(&mut self, text: &str, exported: u64) {
        let words = text.as_bytes().split(|byte| !byte.is_ascii_alphanumeric());
        for number in words.filter_map(|word| str::from_utf8(word).ok()?.parse::<u64>().ok()) {
            self.consider(number, exported);
        }
    }

    fn consider(&mut self, number: u64, exported: u64) {
        let index = number >> ID_BITS;
        // Restoring a cluster makes its log index jump over nearly all of this range. If the source cluster
        // was restored, a number whose index falls in the range is therefore more likely to be a timestamp
        // than an ID.
        let is_skipped = exported >= RESTORED_INDEX && (MAX_NO_OPS..RESTORED_INDEX).contains(&index);
        if index <= exported && !is_skipped {
            self.id = self.id.max(number);
        }
    }
}

/// Returns how far the cluster was short of `goal` when the session opened. This relies on a session's ID
/// being the number of the log entry that opened it.
fn gap(session: &Arc<dyn Session>, goal: u64) -> u64 {
    goal.saturating_sub(session.id().0)
}

/// The number that this cluster must reach before the import, and how it gets there.
#[derive(Clone, Copy)]
pub(super) enum Goal {
    BySkip(u64),
    ByNoOps(u64),
}

/// Chooses the goal, and tells the user if the cluster's numbers have to be raised. Fails if the input
/// requires numbers that the cluster can't reach.
pub(super) async fn goal(
    atomix: &Atomix,
    session: &Arc<dyn Session>,
    input: &Input,
    allows_large_ids: bool,
) -> Result<Goal> {
    let mut goal = input.facts.index;
    let optional = format!("You can leave out this step with --allow-lower-tokens, which {WHEN_SAFE}");
    if gap(session, goal) > SMALL_GAP && atomix.can_skip_past(Index(goal)).await? {
        let enlarges_ids = goal > Atomix::HIGHEST_SKIP.0 && session.id().0 << ID_BITS <= MAX_EXACT;
        if enlarges_ids && !allows_large_ids {
            check_no_other_data(atomix, input).await?;
        }
        let effect = if enlarges_ids { format!(", which makes {LARGE_IDS}") } else { String::new() };
        note(&format!(
            "the import will first raise this cluster's IDs and fencing tokens above the exported \
             cluster's{effect}. {optional}"
        ));
        return Ok(Goal::BySkip(goal));
    }
    if gap(session, goal) > MAX_NO_OPS {
        goal = lower_goal(session, input)?;
    }
    if let entries @ 1.. = gap(session, goal) {
        note(&format!(
            "the import will first write up to {entries} empty entries to the log, so that this \
             cluster's IDs and fencing tokens are higher than the exported cluster's. {optional}"
        ));
    }
    Ok(Goal::ByNoOps(goal))
}

/// Fails if the cluster has a resource that doesn't belong to the import. Its application may be unable to
/// handle large IDs.
async fn check_no_other_data(atomix: &Atomix, input: &Input) -> Result {
    // The export of a whole cluster says nothing about who owns the other paths.
    let folder = input.facts.folder.as_deref().filter(|folder| *folder != "/");
    let is_expected = |path: &str| {
        is_below(path, "/.atomix")
            || input.resources.contains_key(path)
            || folder.is_some_and(|folder| is_below(path, folder))
    };
    if let Some(other) = atomix.keys("/").await?.iter().find(|found| !is_expected(&found.path)) {
        bail!(
            "the exported cluster was once restored from a backup, so raising this cluster's fencing tokens \
             above its tokens makes {LARGE_IDS}. This cluster has other data, such as {}. If all of its \
             applications can handle such IDs, add --allow-large-ids. Otherwise, import into an empty \
             cluster, or add --allow-lower-tokens, which {WHEN_SAFE}; nothing was imported",
            name(&other.path)
        );
    }
    Ok(())
}

/// Returns the number that is enough for the IDs in the input, if the exported cluster's number is out of
/// reach.
fn lower_goal(session: &Arc<dyn Session>, input: &Input) -> Result<u64> {
    let Signs { resource, id } = &input.facts.signs;
    let danger = "the exported cluster has much higher IDs and fencing tokens, so this cluster may generate \
         the same IDs again and issue lower tokens";
    let raising = if input.facts.index <= Atomix::FARTHEST_SKIP.0 {
        let version = if input.facts.index <= Atomix::HIGHEST_SKIP.0 { "0.2.0" } else { "0.3.0" };
        &format!(
            "finish upgrading all of this cluster's servers to version {version} or later, and run the \
             import with the `manage` permission at /"
        )
    } else {
        "correct the `index` in the export's first line, which is too high for any cluster"
    };
    let remedy = format!(
        "you can accept this risk with --allow-lower-tokens, which {WHEN_SAFE}. Otherwise, {raising}"
    );
    if let Some(path) = resource {
        bail!("{danger}, and {path} uses them; {remedy}; nothing was imported");
    }
    let goal = *id >> ID_BITS;
    if gap(session, goal) > MAX_NO_OPS {
        bail!("{danger}, and {id} in the data may be such an ID; {remedy}; nothing was imported");
    }
    note(&format!(
        "warning: {danger}; this matters only if you have stored IDs or tokens from the exported cluster \
         somewhere. If you have, {raising}"
    ));
    Ok(goal)
}

/// Fails if the cluster's numbers will remain below the positions in the input, which a journal would reject.
pub(super) fn check_positions(session: &Arc<dyn Session>, input: &Input, goal: Option<Goal>) -> Result {
    let needed = input.facts.positions;
    let is_raised = matches!(goal, Some(Goal::BySkip(goal) | Goal::ByNoOps(goal)) if goal >= needed);
    if gap(session, needed) > 0 && !is_raised {
        bail!(
            "the input has a journal whose positions are higher than this cluster's, and a journal's positions \
             must never decrease; run the import without --allow-lower-tokens, and with the `manage` \
             permission at /; nothing was imported"
        );
    }
    Ok(())
}

/// Raises the cluster's numbers to the goal.
pub(super) async fn raise(atomix: &Atomix, session: &Arc<dyn Session>, input: &Input, goal: Goal) -> Result {
    let goal = match goal {
        Goal::BySkip(goal) => Index(goal),
        Goal::ByNoOps(goal) => return append_no_ops(session, input, goal).await,
    };
    for _ in 0..SKIP_ATTEMPTS {
        if atomix.skip_past(goal).await? && no_op(session, input.any_path()).await? > goal {
            return Ok(());
        }
    }
    bail!("the cluster didn't raise its IDs and fencing tokens: run the same command again")
}

async fn append_no_ops(session: &Arc<dyn Session>, input: &Input, goal: u64) -> Result {
    let total = gap(session, goal);
    let bar = progress::step("raising IDs and tokens", Some(total));
    let mut left = total;
    while left > 0 {
        let sent = Vec::from_iter((0..left.min(NO_OPS_PER_BATCH)).map(|_| no_op(session, input.any_path())));
        let mut is_too_fast = false;
        for logged in sent {
            match logged.await {
                Err(ResourceError::NotDone(NotDone::TooFast)) => is_too_fast = true,
                index => left = goal.saturating_sub(index?.0),
            }
        }
        bar.set_position(total - left);
        if is_too_fast {
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}
