//! Finds and signals the processes that a command started.
//!
//! These processes are all descendants of the supervisor, because it adopts orphans. They include *leavers*,
//! which are processes that left the command's process group or session.

use std::collections::{HashMap, HashSet};

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, waitpid,
};

use super::table::{self, Process};
use super::{children, siblings};

/// The maximum number of times to search for processes that started while we were stopping the others.
const STOP_ROUNDS: usize = 16;
/// How many PIDs to scan when we have to find the processes that left the command's process group without
/// using `/proc`. We scan this many above the supervisor's PID, and this many below the newest PID. The limit
/// doesn't apply when sending SIGKILL.
const SIGNAL_SCAN_IDS: i32 = 8_192;

/// The descendants of a supervisor.
#[derive(Clone, Debug)]
pub(super) struct Descendants {
    /// The supervisor's PID, which is also the ID of the command's process group.
    pub(super) supervisor: Pid,
    /// The root of the process tree. This is the supervisor, or its parent if the supervisor was killed.
    ancestor: Pid,
    /// Children of this process that don't belong to the command. For example, a shell may have started them
    /// before it replaced itself with `atomix` using `exec`.
    pub(super) unrelated_children: Vec<Pid>,
}

impl Descendants {
    /// Returns this process's running children, except for supervisors. Call this before starting a
    /// supervisor.
    ///
    /// Also reaps the children that exited. Otherwise, processes that `--command-only` left running would
    /// eventually accumulate as zombies.
    pub(super) fn unrelated_children() -> Vec<Pid> {
        if !children::exist() {
            return Vec::new();
        }
        let own = getpid().as_raw_pid();
        let candidates = match (table::all(), children::newest_id().map(Pid::as_raw_pid)) {
            (Some(all), _) => all.iter().map(|process| process.pid).collect(),
            (None, Some(newest)) if newest > own => Vec::from_iter(children::ids(own..newest)),
            (None, _) => children::ids(1..children::ID_LIMIT).collect(),
        };
        let runs = |pid: &Pid| matches!(waitpid(Some(*pid), WaitOptions::NOHANG), Ok(None));
        candidates.into_iter().filter(|pid| !siblings::contain(*pid)).filter(runs).collect()
    }

    /// Starts tracking the descendants of `supervisor`, which is either this process or its child. Also makes
    /// this process a subreaper, so that it adopts orphans.
    pub(super) fn by(supervisor: Pid, unrelated_children: Vec<Pid>) -> Self {
        let _ = set_child_subreaper(Some(getpid()));
        Descendants { supervisor, ancestor: supervisor, unrelated_children }
    }

    /// Records that the supervisor was killed, so its descendants now belong to this process.
    pub(super) fn adopt(&mut self) {
        self.ancestor = getpid();
    }

    /// Formats the names and PIDs of the running descendants for a message. Returns `None` if they can't be
    /// listed.
    pub(super) fn names(&self) -> Option<String> {
        let listed = self.list()?;
        let running = listed.iter().filter(|process| !process.has_ended);
        Some(running.map(Process::label).collect::<Vec<_>>().join(", "))
    }

    /// Sends a signal to every descendant that `/proc` lists.
    pub(super) fn signal_listed(&self, signal: Signal) {
        for process in self.list().unwrap_or_default() {
            process.signal(signal);
        }
    }

    /// Sends a signal to every descendant. The supervisor receives the signal too, so it must be one that the
    /// supervisor survives.
    pub(super) fn signal(&self, signal: Signal) {
        let _ = kill_process_group(self.supervisor, signal);
        self.signal_leavers(signal);
    }

    /// Stops every descendant, including ones that start in the meantime. Without `/proc`, sends SIGTSTP
    /// instead of SIGSTOP.
    pub(super) fn stop(&self) {
        let mut stopped = HashSet::new();
        for _ in 0..STOP_ROUNDS {
            let Some(mut others) = self.list() else { return self.signal(Signal::TSTP) };
            others.retain(|process| stopped.insert(process.pid));
            if others.is_empty() {
                return;
            }
            for process in &others {
                process.signal(Signal::STOP);
            }
        }
    }

    /// Sends a signal to the descendants that left the command's process group.
    pub(super) fn signal_leavers(&self, signal: Signal) {
        let Some(listed) = self.list() else { return self.signal_adopted_leavers(signal) };
        let leavers = listed.iter().filter(|process| process.group != self.supervisor.as_raw_pid());
        for process in leavers {
            process.signal(signal);
        }
    }

    /// Signals the adopted children that left the command's process group, along with any groups that the
    /// command created for them. Doesn't use `/proc`.
    fn signal_adopted_leavers(&self, signal: Signal) {
        let oldest = self.supervisor.as_raw_pid();
        let newest = children::newest_id().map_or(oldest, Pid::as_raw_pid);
        let ids = children::ids(oldest..oldest + SIGNAL_SCAN_IDS)
            .chain(children::ids(newest - SIGNAL_SCAN_IDS..newest));
        let leavers =
            ids.filter(|pid| self.is_child(*pid) && children::group_of(*pid) != Some(self.supervisor));
        let mut reached = HashSet::new();
        for leaver in leavers {
            let _ = match own_group(leaver) {
                Some(group) if reached.insert(group) => kill_process_group(group, signal),
                None if reached.insert(leaver) => kill_process(leaver, signal),
                _ => Ok(()),
            };
        }
    }

    /// Returns `true` if `pid` is a child of this process and belongs to the command.
    pub(super) fn is_child(&self, pid: Pid) -> bool {
        children::contain(pid) && !self.is_foreign(pid)
    }

    /// Returns `true` if `pid` is an unrelated child or another command's supervisor.
    fn is_foreign(&self, pid: Pid) -> bool {
        let is_other_supervisor = pid != self.supervisor && siblings::contain(pid);
        self.unrelated_children.contains(&pid) || is_other_supervisor
    }

    /// Returns whether this process has children that do not belong to the command.
    pub(super) fn has_foreign_children(&self) -> bool {
        !self.unrelated_children.is_empty() || siblings::exist_other_than(self.supervisor)
    }

    /// Returns the descendants that `/proc` lists, with parents before their children.
    fn list(&self) -> Option<Vec<Process>> {
        let mut children: HashMap<i32, Vec<Process>> = HashMap::new();
        for process in table::all()?.into_iter().filter(|process| !self.is_foreign(process.pid)) {
            children.entry(process.parent).or_default().push(process);
        }
        let mut found = children.remove(&self.ancestor.as_raw_pid()).unwrap_or_default();
        let mut visited = 0;
        while let Some(parent) = found.get(visited) {
            found.extend(children.remove(&parent.pid.as_raw_pid()).unwrap_or_default());
            visited += 1;
        }
        Some(found)
    }
}

/// Returns the process group of `pid` if the command created that group.
///
/// A process can also join any existing group in its session, such as the shell's, and we must not signal
/// those groups.
pub(super) fn own_group(pid: Pid) -> Option<Pid> {
    let group = children::group_of(pid)?;
    let is_in_new_session =
        children::session_of(pid).is_some_and(|session| Some(session) != children::session_of(getpid()));
    (group == pid || is_in_new_session).then_some(group)
}
