//! Reads the process table from `/proc`. The table may be unavailable or incomplete, so killing a command's
//! processes must never depend on it.

use std::{fs, str};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, getpid, kill_process, pidfd_open, pidfd_send_signal};

use crate::signals::own_status;

/// A process in `/proc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) parent: i32,
    pub(super) group: i32,
    /// When the process started, which distinguishes it from a newer process with the same PID.
    start_time: u64,
    /// The name may not be valid UTF-8, because the kernel truncates long names even in the middle of a
    /// character.
    name: Vec<u8>,
    /// Whether all of the process's threads have exited.
    pub(super) has_ended: bool,
}

impl Process {
    fn read(pid: Pid) -> Option<Self> {
        Self::parse(pid, &fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?)
    }

    /// Parses `/proc/<pid>/stat`. The name is enclosed in parentheses and may itself contain parentheses.
    fn parse(pid: Pid, stat: &[u8]) -> Option<Self> {
        let open = stat.iter().position(|byte| *byte == b'(')?;
        let close = stat.iter().rposition(|byte| *byte == b')')?;
        let fields: Vec<&str> = str::from_utf8(&stat[close + 1..]).ok()?.split_ascii_whitespace().collect();
        let threads: u64 = fields.get(17)?.parse().ok()?;
        Some(Process {
            pid,
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            start_time: fields.get(19)?.parse().ok()?,
            name: stat.get(open + 1..close)?.into(),
            // The state describes only the main thread, which can exit before the others.
            has_ended: matches!(*fields.first()?, "Z" | "X") && threads <= 1,
        })
    }

    /// Sends a signal to the process. Uses a pidfd where possible, to avoid signaling a newer process that
    /// reused the PID.
    pub(super) fn signal(&self, signal: Signal) {
        let start_time = || Self::read(self.pid).map(|now| now.start_time);
        // Ignore errors, which occur if the process exited or belongs to another user.
        let _ = match pidfd_open(self.pid, PidfdFlags::empty()) {
            Ok(_) if start_time() != Some(self.start_time) => Ok(()),
            Ok(process) => pidfd_send_signal(process, signal),
            Err(Errno::SRCH) => Ok(()),
            Err(_) => kill_process(self.pid, signal),
        };
    }

    /// Formats the name and PID on a single line.
    pub(super) fn label(&self) -> String {
        let name = String::from_utf8_lossy(&self.name).replace(char::is_control, "?");
        format!("{name} ({})", self.pid.as_raw_pid())
    }
}

/// Returns all visible processes, or `None` if `/proc` is unreadable or belongs to another PID namespace.
pub(super) fn all() -> Option<Vec<Process>> {
    // Check that `/proc` belongs to our PID namespace. `NSpid` lists our PID in each nested namespace,
    // starting with the namespace of `/proc`, so it has a single entry only if that namespace is ours.
    let ids = own_status("NSpid").or_else(|| own_status("Pid"))?;
    if ids != getpid().as_raw_pid().to_string() {
        return None;
    }
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let pids: Vec<Pid> =
        entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)).collect();
    Some(pids.into_iter().filter_map(Process::read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &[u8], state: char, threads: u8) -> Process {
        let rest = format!(") {state} 7 8 9 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 {threads} 0 4711 1 2\n");
        let pid = Pid::from_raw(12).expect("an id");
        Process::parse(pid, &[b"12 (", name, rest.as_bytes()].concat()).expect("a process")
    }

    #[test]
    fn a_name_may_hold_anything() {
        let names: [(&[u8], &str); 4] = [
            (b"a) R 1 (b", "a) R 1 (b"),
            (b"\xd1\x80\xd0", "р\u{fffd}"),
            (b"a\n) Z 1", "a?) Z 1"),
            (b"", ""),
        ];
        for (name, shown) in names {
            let process = parse(name, 'S', 1);
            assert_eq!(
                (process.parent, process.group, process.start_time, process.has_ended),
                (7, 8, 4711, false)
            );
            assert_eq!(process.label(), format!("{shown} (12)"));
        }
    }

    #[test]
    fn a_process_ends_with_its_last_thread() {
        assert!(parse(b"a", 'Z', 1).has_ended);
        assert!(!parse(b"a", 'Z', 2).has_ended);
    }
}
