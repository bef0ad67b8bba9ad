//! The processes that a command started, including those that left its process group or session.
//!
//! These are the descendants of the supervisor, which adopts orphans.

use std::collections::HashMap;
use std::time::Duration;
use std::{fs, iter};

use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, Signal, getpid, kill_process, pidfd_open, pidfd_send_signal, set_child_subreaper,
};

/// Longest time between two rounds of SIGKILL.
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Returns the times between rounds of SIGKILL. One round is not enough: a process may fork while the others are killed.
pub(super) fn pauses() -> impl Iterator<Item = Duration> {
    iter::successors(Some(Duration::from_millis(8)), |pause| Some((*pause * 2).min(LONGEST_PAUSE)))
}

/// The descendants of a supervisor.
#[derive(Debug)]
pub(super) struct Started {
    supervisor: Pid,
    /// Their ancestor: the supervisor, or this process after the supervisor was killed.
    ancestor: Pid,
    /// Other children of this process. A shell may have started them before it became this program by `exec`.
    strangers: Vec<Pid>,
}

/// A process in `/proc`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Process {
    pid: Pid,
    parent: i32,
    group: i32,
    /// Time of its start. It differs from that of a later process with the same id.
    started: u64,
    name: String,
    has_ended: bool,
}

impl Started {
    /// Returns the processes of a supervisor that is a child of this process.
    pub(super) fn by(supervisor: Pid) -> Self {
        // This process adopts the remaining processes if the supervisor is killed.
        let _ = set_child_subreaper(Some(getpid()));
        let children = all().filter(|process| process.parent == getpid().as_raw_pid());
        let strangers = children.map(|child| child.pid).filter(|pid| *pid != supervisor).collect();
        Started { supervisor, ancestor: supervisor, strangers }
    }

    /// Returns the processes of this process, the supervisor. From now on it adopts orphans.
    pub(super) fn here() -> Self {
        let _ = set_child_subreaper(Some(getpid()));
        Started { supervisor: getpid(), ancestor: getpid(), strangers: Vec::new() }
    }

    /// Follows the processes to this process, which adopted them when the supervisor was killed.
    pub(super) fn adopt(&mut self) {
        self.ancestor = getpid();
    }

    /// Returns names and ids of the running processes, for messages.
    pub(super) fn names(&self) -> Vec<String> {
        self.list().iter().map(Process::label).collect()
    }

    /// Sends a signal to each process.
    pub(super) fn signal(&self, signal: Signal) {
        self.list().iter().for_each(|process| process.signal(signal));
    }

    /// Stops each process, including those that start meanwhile.
    pub(super) fn stop(&self) {
        let mut stopped = Vec::new();
        loop {
            let mut others = self.list();
            others.retain(|process| !stopped.contains(&process.pid));
            if others.is_empty() {
                return;
            }
            for process in others {
                process.signal(Signal::STOP);
                stopped.push(process.pid);
            }
        }
    }

    /// Sends a signal to the processes that left the process group.
    pub(super) fn signal_leavers(&self, signal: Signal) {
        let leavers = self.list().into_iter().filter(|process| process.group != self.supervisor.as_raw_pid());
        leavers.for_each(|process| process.signal(signal));
    }

    /// Returns the running processes, parents before their children.
    fn list(&self) -> Vec<Process> {
        let mut children: HashMap<i32, Vec<Process>> = HashMap::new();
        for process in all().filter(|process| !self.strangers.contains(&process.pid)) {
            children.entry(process.parent).or_default().push(process);
        }
        let mut found = children.remove(&self.ancestor.as_raw_pid()).unwrap_or_default();
        let mut visited = 0;
        while let Some(parent) = found.get(visited) {
            found.extend(children.remove(&parent.pid.as_raw_pid()).unwrap_or_default());
            visited += 1;
        }
        found.retain(|process| !process.has_ended);
        found
    }
}

impl Process {
    fn read(pid: &str) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    /// Parses a line of `/proc/<pid>/stat`. The name is in brackets, and may contain brackets and spaces.
    fn parse(stat: &str) -> Option<Self> {
        let (pid, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        Some(Process {
            pid: Pid::from_raw(pid.parse().ok()?)?,
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            started: fields.get(19)?.parse().ok()?,
            name: name.into(),
            has_ended: matches!(*fields.first()?, "Z" | "X"),
        })
    }

    /// Sends a signal to the process, but never to a later process with the same id.
    fn signal(&self, signal: Signal) {
        let started = || Self::read(&self.pid.as_raw_pid().to_string()).map(|now| now.started);
        // Fails if the process has ended, or runs as another user.
        let _ = match pidfd_open(self.pid, PidfdFlags::empty()) {
            Ok(_) if started() != Some(self.started) => Ok(()),
            Ok(process) => pidfd_send_signal(process, signal),
            Err(Errno::SRCH) => Ok(()),
            Err(_) => kill_process(self.pid, signal),
        };
    }

    /// Returns name and id.
    fn label(&self) -> String {
        format!("{} ({})", self.name, self.pid.as_raw_pid())
    }
}

/// Returns all visible processes.
fn all() -> impl Iterator<Item = Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Process::read(entry.file_name().to_str()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_hold_anything() {
        let line = "12 (a) R 1 (b) S 7 8 9 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 4711 1 2";
        let process = Process::parse(line).expect("a process");
        assert_eq!((process.name.as_str(), process.parent, process.group), ("a) R 1 (b", 7, 8));
        assert_eq!((process.started, process.has_ended), (4711, false));
        assert_eq!(process.label(), "a) R 1 (b (12)");
    }
}
