//! The processes that a command started, including those that left its process group or session.
//!
//! These are the descendants of the supervisor, which adopts orphans.

use std::collections::{HashMap, HashSet};

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, waitpid,
};

use super::table::{self, Process};
use super::{children, siblings};

/// Maximum number of searches for processes that started while others were stopped.
const STOP_ROUNDS: usize = 16;
/// Without `/proc`, a signal other than SIGKILL reaches orphans among this many of the oldest ids, and of the
/// newest ones.
const SIGNAL_SCAN_IDS: i32 = 8_192;

/// The descendants of a supervisor.
#[derive(Clone, Debug)]
pub(super) struct Descendants {
    /// The supervisor, whose id is also that of the command's process group.
    pub(super) supervisor: Pid,
    /// Their ancestor: the supervisor, or this process after the supervisor was killed.
    ancestor: Pid,
    /// Other children of this process. A shell may have started them before it became this program by `exec`.
    pub(super) unrelated_children: Vec<Pid>,
}

impl Descendants {
    /// Returns the children that this process has before it starts a supervisor, except other supervisors.
    /// Waits for those that have ended: the processes that `--command-only` has released would otherwise stay
    /// as zombies.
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

    /// Returns the processes of a supervisor, which is this process or its child. From now on this process
    /// adopts orphans.
    pub(super) fn by(supervisor: Pid, unrelated_children: Vec<Pid>) -> Self {
        let _ = set_child_subreaper(Some(getpid()));
        Descendants { supervisor, ancestor: supervisor, unrelated_children }
    }

    /// Follows the processes to this process, which adopted them when the supervisor was killed.
    pub(super) fn adopt(&mut self) {
        self.ancestor = getpid();
    }

    /// Returns names and ids of the running processes, for messages. `None` if they can't be listed.
    pub(super) fn names(&self) -> Option<String> {
        let listed = self.list()?;
        let running = listed.iter().filter(|process| !process.has_ended);
        Some(running.map(Process::label).collect::<Vec<_>>().join(", "))
    }

    /// Sends a signal to each process that `/proc` lists.
    pub(super) fn signal_listed(&self, signal: Signal) {
        for process in self.list().unwrap_or_default() {
            process.signal(signal);
        }
    }

    /// Sends a signal to each process. The supervisor gets it too, so it must be one that the supervisor
    /// survives.
    pub(super) fn signal(&self, signal: Signal) {
        let _ = kill_process_group(self.supervisor, signal);
        self.signal_leavers(signal);
    }

    /// Stops each process, including those that start meanwhile.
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

    /// Sends a signal to the processes that left the process group.
    pub(super) fn signal_leavers(&self, signal: Signal) {
        let Some(listed) = self.list() else { return self.signal_adopted_leavers(signal) };
        let leavers = listed.iter().filter(|process| process.group != self.supervisor.as_raw_pid());
        for process in leavers {
            process.signal(signal);
        }
    }

    /// Sends a signal to the children of this process that left the process group, and to their groups.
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

    /// Returns whether a process is a child of this one, and belongs to the command.
    pub(super) fn is_child(&self, pid: Pid) -> bool {
        children::contain(pid) && !self.is_foreign(pid)
    }

    /// Returns whether a process is a stranger, or the supervisor of another command.
    fn is_foreign(&self, pid: Pid) -> bool {
        let is_other_supervisor = pid != self.supervisor && siblings::contain(pid);
        self.unrelated_children.contains(&pid) || is_other_supervisor
    }

    /// Returns whether this process has children that do not belong to the command.
    pub(super) fn has_foreign_children(&self) -> bool {
        !self.unrelated_children.is_empty() || siblings::exist_other_than(self.supervisor)
    }

    /// Returns the processes that `/proc` lists, parents before their children.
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

/// Returns the process group of a command's process, if the command has created that group. A process may
/// also join any group of its session, such as that of the shell.
pub(super) fn own_group(pid: Pid) -> Option<Pid> {
    let group = children::group_of(pid)?;
    let is_in_new_session =
        children::session_of(pid).is_some_and(|session| Some(session) != children::session_of(getpid()));
    (group == pid || is_in_new_session).then_some(group)
}
