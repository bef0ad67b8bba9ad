//! Kills all processes of a command, whatever `/proc` shows of them.
//!
//! This process adopts orphans. So it is enough to kill its children until it has none: each death hands it
//! the next generation. Only the kernel's answer that no child is left ends the work. Process groups and
//! `/proc` just make it faster.

use std::collections::{HashSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, setpgid, wait, waitpid,
};

use super::children::{self, ID_LIMIT};
use super::descendants::{Descendants, own_group};
use super::siblings;

/// Number of ids that one round searches. All ids together take seconds.
const SLICE: i32 = 1 << 12;
/// Number of ids that are searched below the newest one.
const RECENT: i32 = 256;
/// Number of rounds after which those ids are searched again.
const RECENT_EVERY: usize = 8;
/// Number of ids that are searched above an ended process, where its children probably are.
const CHILD_IDS: i32 = 16;
/// Maximum number of ended children that one round waits for.
const MAX_REAPED: usize = 1_024;
/// Minimum time between two rounds when all ids were searched. It doubles while no child ends.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// Maximum time between two such rounds.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Kills the processes of a command, round by round.
#[derive(Debug)]
pub(super) struct Killer {
    descendants: Descendants,
    rounds: usize,
    /// All ids, in the order of the search.
    slices: VecDeque<Range<i32>>,
    /// Processes that the search has met. Each may become a child when its parent dies.
    met: HashSet<Pid>,
    pause: Duration,
}

impl Killer {
    /// Kills the command's process group. `refuge` is another group of this session.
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

    /// Kills the processes that it finds. Returns the time until the next round, or `None` if all have ended.
    pub(super) fn round(&mut self) -> Option<Duration> {
        let has_reaped = self.reap();
        if !children::exist() {
            return None;
        }
        self.rounds += 1;
        let has_searched_all = self.rounds > self.slices.len();
        // A search of `/proc` is slow, so the early rounds do it less and less often.
        let is_thorough = self.rounds.is_power_of_two() || has_searched_all;
        // A traced process may stand still on its way out, and keep its children meanwhile.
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
        // With other children, the kernel never reports that none is left.
        if found == 0 && !has_reaped && self.descendants.has_foreign_children() {
            return None;
        }
        self.pause = if has_reaped { MIN_PAUSE } else { (self.pause * 2).min(MAX_PAUSE) };
        Some(self.pause)
    }

    /// Kills the children in the next slice, and notes its other processes. Returns the number of children.
    fn search_slice(&mut self) -> usize {
        self.slices.rotate_left(1);
        let slice = self.slices.back().cloned().unwrap_or_default();
        let existing = Vec::from_iter(children::ids(slice).filter(|pid| children::group_of(*pid).is_some()));
        self.met.extend(&existing);
        self.kill_children(existing.into_iter())
    }

    /// Waits for the children that have ended, and returns whether there were any. A process that forks and
    /// exits again and again is caught by the id of its last parent.
    fn reap(&mut self) -> bool {
        for reaped in 0..MAX_REAPED {
            // The runtime waits for the supervisors of other commands, and needs their exit codes.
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

    /// Kills the children among some ids, with their groups. Returns their number.
    fn kill_children(&self, ids: impl Iterator<Item = Pid>) -> usize {
        let mut found = 0;
        for child in ids.filter(|pid| self.descendants.is_child(*pid)) {
            // Both fail for a process of another user.
            if let Some(group) = own_group(child) {
                let _ = kill_process_group(group, Signal::KILL);
            }
            let _ = kill_process(child, Signal::KILL);
            found += 1;
        }
        found
    }
}

/// Kills a process group at one stroke, which no fork escapes. The supervisor leads that group, so it steps
/// out for the moment.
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
