//! Kills all of a command's processes, even those that `/proc` doesn't show.
//!
//! This process adopts orphans, so killing a child turns that child's children into our own. We therefore
//! keep killing children until the kernel reports that there are none left. If we also have unrelated
//! children, we stop once we have scanned all PIDs and a round finds nothing. Process groups and `/proc` only
//! speed up the search.

use std::collections::{HashSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, setpgid, wait, waitpid,
};

use super::children::{self, ID_LIMIT};
use super::descendants::{Descendants, own_group};
use super::siblings;

/// The number of PIDs that each round scans. Scanning all of them takes seconds.
const SLICE: i32 = 1 << 12;
/// How many PIDs below the newest one to scan for recently started processes.
const RECENT: i32 = 256;
/// How often to scan the recent PIDs, in rounds.
const RECENT_EVERY: usize = 8;
/// After reaping a process, scan this many of the PIDs that follow its own, because its children are likely
/// to be among them.
const CHILD_IDS: i32 = 16;
/// The maximum number of children to reap in one round.
const MAX_REAPED: usize = 1_024;
/// The initial pause between rounds once all PIDs have been scanned. The pause doubles after each round in
/// which no child exited.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// The maximum pause between rounds.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Kills a command's processes in short rounds, so that the caller can do other work in between.
#[derive(Debug)]
pub(super) struct Killer {
    descendants: Descendants,
    rounds: usize,
    /// The PID ranges in scan order, starting with those closest to the supervisor's PID or the newest PID.
    slices: VecDeque<Range<i32>>,
    /// All processes seen so far. Any of them may become our child when its parent dies.
    met: HashSet<Pid>,
    pause: Duration,
}

impl Killer {
    /// Kills the command's process group and prepares to scan for the remaining processes. If the caller is
    /// the supervisor, it belongs to that group. `refuge` is another group in the same session, which the
    /// supervisor can join temporarily to avoid killing itself.
    pub(super) fn begin(descendants: &Descendants, refuge: Option<Pid>) -> Self {
        kill_group(descendants.supervisor, refuge);
        let oldest = descendants.supervisor.as_raw_pid();
        let newest = children::newest_id().map_or(oldest, Pid::as_raw_pid);
        let mut slices =
            Vec::from_iter((0..ID_LIMIT / SLICE).map(|slice| slice * SLICE..(slice + 1) * SLICE));
        let distance = |slice: &Range<i32>, id: i32| id.abs_diff(slice.start + SLICE / 2);
        slices.sort_by_key(|slice| distance(slice, oldest).min(distance(slice, newest)));
        Killer {
            descendants: descendants.clone(),
            rounds: 0,
            slices: slices.into(),
            met: HashSet::new(),
            pause: MIN_PAUSE,
        }
    }

    /// Runs one round. Returns how long to pause before the next one, or `None` if all processes have exited.
    pub(super) fn round(&mut self) -> Option<Duration> {
        let has_reaped = self.reap();
        if !children::exist() {
            return None;
        }
        self.rounds += 1;
        let has_searched_all = self.rounds > self.slices.len();
        // Reading `/proc` is slow, so only do it in rounds 1, 2, 4, 8 and so on until all PIDs have been
        // scanned.
        let is_thorough = self.rounds.is_power_of_two() || has_searched_all;
        // Also kill the descendants that aren't our direct children. A debugger can delay the exit of a
        // process that it traces, and we can't adopt that process's children until it has exited.
        if is_thorough {
            self.descendants.signal_listed(Signal::KILL);
        }
        let mut found = self.search_slice();
        if has_reaped || is_thorough {
            found += self.kill_children(self.met.iter().copied());
        }
        if is_thorough || self.rounds.is_multiple_of(RECENT_EVERY) {
            let newest = children::newest_id().map_or(0, Pid::as_raw_pid);
            found += self.kill_children(children::ids(newest - RECENT..newest + CHILD_IDS));
        }
        if !has_searched_all {
            return Some(Duration::ZERO);
        }
        // If we have children that don't belong to the command, the kernel will never report that no children
        // are left. In that case, stop as soon as a round finds nothing.
        if found == 0 && !has_reaped && self.descendants.has_foreign_children() {
            return None;
        }
        self.pause = if has_reaped { MIN_PAUSE } else { (self.pause * 2).min(MAX_PAUSE) };
        Some(self.pause)
    }

    /// Kills our children in the next slice of PIDs and returns their number. Also records every process in
    /// the slice for later rounds.
    fn search_slice(&mut self) -> usize {
        self.slices.rotate_left(1);
        let slice = self.slices.back().cloned().unwrap_or_default();
        let existing = Vec::from_iter(children::ids(slice).filter(|pid| children::group_of(*pid).is_some()));
        self.met.extend(&existing);
        self.kill_children(existing.into_iter())
    }

    /// Reaps the children that exited, and returns `true` if there were any.
    ///
    /// Also scans the PIDs just above each reaped child, to catch a process that repeatedly forks and exits.
    fn reap(&mut self) -> bool {
        for reaped in 0..MAX_REAPED {
            // Don't reap other commands' supervisors, because Tokio needs to collect their exit codes.
            let next = if siblings::exist_other_than(self.descendants.supervisor) {
                match children::first_ended().filter(|ended| !siblings::contain(*ended)) {
                    Some(ended) => waitpid(Some(ended), WaitOptions::NOHANG),
                    None => Ok(None),
                }
            } else {
                wait(WaitOptions::NOHANG)
            };
            let Ok(Some((ended, _))) = next else { return reaped > 0 };
            self.descendants.unrelated_children.retain(|child| *child != ended);
            self.kill_children(children::ids(ended.as_raw_pid()..ended.as_raw_pid() + CHILD_IDS));
        }
        true
    }

    /// Kills each process in `ids` that is our child and belongs to the command. Also kills its process group
    /// if the command created that group. Returns the number of such children.
    fn kill_children(&self, ids: impl Iterator<Item = Pid>) -> usize {
        let mut found = 0;
        for child in ids.filter(|pid| self.descendants.is_child(*pid)) {
            // Ignore errors. Both calls fail if the process belongs to another user.
            if let Some(group) = own_group(child) {
                let _ = kill_process_group(group, Signal::KILL);
            }
            let _ = kill_process(child, Signal::KILL);
            found += 1;
        }
        found
    }
}

/// Kills a whole process group atomically, so that no process can escape by forking.
///
/// If the caller is the supervisor, it leads that group and has to leave it temporarily. If it can't leave,
/// this function does nothing.
fn kill_group(group: Pid, refuge: Option<Pid>) {
    if group != getpid() {
        let _ = kill_process_group(group, Signal::KILL);
        return;
    }
    let refuges = refuge.into_iter().chain(children::session_of(group));
    let mut refuges = refuges.filter(|refuge| *refuge != group);
    let has_stepped_out = refuges.any(|refuge| setpgid(None, Some(refuge)).is_ok());
    if has_stepped_out {
        let _ = kill_process_group(group, Signal::KILL);
        let _ = setpgid(None, None);
    }
}
