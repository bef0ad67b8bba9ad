//! Uses strace to record a server's system calls, delay them, make them fail, or kill the server just before
//! one.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::task::{Context as _, Result};

/// Calls that change what is on a disk.
const CALLS: &str = "pwrite64,pwritev,pwritev2,write,writev,fdatasync,fsync,rename,renameat,renameat2,\
    unlink,unlinkat,openat,mkdir,mkdirat,ftruncate,fallocate";
/// Traces all threads, from the background. `--seccomp-bpf` would be quicker, but then strace can't kill a
/// thread that enters a call.
const STRACE: &str = "strace -D -f -qq";

/// Checks that strace works on this machine: it must kill a shell at a system call.
pub(super) fn probe() -> Result<()> {
    let strace = killing(&Point { call: "chdir".into(), file: None, nth: 1 }, Path::new("/"));
    let ran = Command::new("strace").args(&strace[1..]).args(["sh", "-c", "cd /"]).output();
    let ran = ran.context("strace is not installed")?;
    let killed = ran.status.signal() == Some(rustix::process::Signal::KILL.as_raw());
    ensure!(killed, "strace does not work here: {ran:?}");
    Ok(())
}

/// Checks that strace can attach to a process on this machine: it must let a call of a running shell fail.
pub(super) fn probe_attaching() -> Result<()> {
    probe()?;
    let script = "for attempt in $(seq 1000); do cd / || exit 7; sleep 0.01; done";
    let mut shell = Command::new("sh").args(["-c", script]).stderr(Stdio::null()).spawn()?;
    // Strace ends with the shell, or when it can't attach.
    let ran = Command::new("strace").args(failing(shell.id(), "chdir", 1, Path::new("/dev/null"))).output();
    shell.kill()?;
    ensure!(shell.wait()?.code() == Some(7), "strace can't attach to a process here: {ran:?}");
    Ok(())
}

/// The n-th call of one kind by one thread, on one file or on any file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Point {
    pub(super) call: String,
    /// Path below the data directory, which itself has the empty path. `None` for any file.
    pub(super) file: Option<String>,
    pub(super) nth: u32,
}

impl std::fmt::Display for Point {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let file = self.file.as_deref().map_or("any file", |file| if file.is_empty() { "." } else { file });
        write!(f, "{} {} of {file}", self.call, self.nth)
    }
}

/// Splits a command line whose words have no blanks.
fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// Returns a command line under which a program's calls that change the disk are written to a file.
pub(super) fn looking(to: &Path) -> Vec<String> {
    [words(&format!("{STRACE} -y -s 0 -e trace={CALLS} -o")), vec![to.display().to_string()]].concat()
}

/// Returns a command line under which a program is killed right before a call.
pub(super) fn killing(Point { call, file, nth }: &Point, directory: &Path) -> Vec<String> {
    let inject = format!("inject={call}:signal=SIGKILL:when={nth}");
    let strace = words(&format!("{STRACE} -o /dev/null -e trace={call} -e {inject}"));
    [strace, only(directory, file.as_slice())].concat()
}

/// Returns a command line under which each sync of a program begins late. Until then, what the program has
/// written is not durable.
pub(super) fn delaying(by: Duration) -> Vec<String> {
    let inject = format!("inject=fdatasync:delay_enter={}", by.as_micros());
    words(&format!("{STRACE} --seccomp-bpf -o /dev/null -e trace=fdatasync -e {inject}"))
}

/// Returns arguments of strace that let the n-th call of each thread of a running process fail. The calls are
/// written to `to`.
pub(super) fn failing(pid: u32, call: &str, nth: u32, to: &Path) -> Vec<String> {
    let line = format!("-f -qq -y -s 0 -e trace={call} -e inject={call}:error=EIO:when={nth} -p {pid} -o");
    [words(&line), vec![to.display().to_string()]].concat()
}

/// Returns arguments that limit strace to calls on some files of a directory. The empty name means the
/// directory itself.
pub(super) fn only(directory: &Path, files: &[String]) -> Vec<String> {
    let path = |file: &str| if file.is_empty() { directory.to_owned() } else { directory.join(file) };
    files.iter().flat_map(|file| ["-P".into(), path(file).display().to_string()]).collect()
}

/// Reads the output of strace. The end of its last line may be missing.
pub(super) fn written(to: &Path) -> Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(to).context("strace has written no trace")?).into())
}

/// Returns the files of the first call that failed, from the output of strace. A rename has two files.
pub(super) fn injected(trace: &str, directory: &Path) -> Option<Vec<String>> {
    let directory = directory.display().to_string();
    // Begin of each call whose line a call of another thread has interrupted.
    let mut begun: BTreeMap<&str, &str> = BTreeMap::new();
    for (thread, rest) in trace.lines().filter_map(|line| line.split_once(' ')) {
        if rest.ends_with("<unfinished ...>") {
            begun.insert(thread, rest);
        } else if rest.ends_with("(INJECTED)") {
            let call = begun.get(thread).filter(|_| rest.contains(" resumed>")).copied().unwrap_or(rest);
            return Some(call.split(&directory).skip(1).map(name).collect());
        } else {
            begun.remove(thread);
        }
    }
    None
}

/// Returns the name at the beginning of a text that follows the directory.
fn name(text: &str) -> String {
    let name: String = text.chars().take_while(|c| !['>', '"', ','].contains(c)).collect();
    name.trim_start_matches('/').to_owned()
}

/// Returns the calls on files of a directory, from the output of strace. Each call is counted among those on
/// its file, and among all.
pub(super) fn read(trace: &str, directory: &Path) -> Vec<(Point, Point)> {
    let directory = directory.display().to_string();
    let mut counts: BTreeMap<(&str, &str, Option<String>), u32> = BTreeMap::new();
    let mut calls = Vec::new();
    for (thread, rest) in trace.lines().filter_map(|line| line.split_once(' ')) {
        let Some((call, arguments)) = rest.trim_start().split_once('(') else { continue };
        if !call.chars().all(|c| c.is_ascii_alphanumeric()) {
            // The rest of an interrupted line.
            continue;
        }
        let mut next = |file: Option<String>| {
            let nth = counts.entry((thread, call, file.clone())).or_default();
            *nth += 1;
            Point { call: call.into(), file, nth: *nth }
        };
        let any = next(None);
        let Some((_, tail)) = arguments.split_once(&directory) else { continue };
        let file = next(Some(name(tail)));
        if call != "openat" || arguments.contains("O_CREAT") {
            calls.push((file, any));
        }
    }
    calls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_by_thread_and_file() {
        let trace = "\
7 openat(AT_FDCWD</home>, \"/d/lock\", O_WRONLY|O_CREAT, 0600) = 3</d/lock>
7 openat(AT_FDCWD</home>, \"/d\", O_RDONLY) = 3</d>
8 pwritev(4</d/log>, [{iov_base=\"\"...}], 1, 0 <unfinished ...>
7 write(2</home/err>, \"\"..., 91) = 91
8 <... pwritev resumed>) = 3
8 pwritev(4</d/log>, [], 1, 0) = 3
8 pwritev(5</d/mark>, [], 1, 0) = 3
7 rename(\"/d/tmp\", \"/d/log\") = 0
8 fsync(6</d>) = 0
+++ exited with 0 +++
";
        let calls = read(trace, Path::new("/d"));
        let said: Vec<String> = calls.iter().map(|(file, any)| format!("{file}, {}", any.nth)).collect();
        assert_eq!(
            said,
            [
                "openat 1 of lock, 1",
                "pwritev 1 of log, 1",
                "pwritev 2 of log, 2",
                "pwritev 1 of mark, 3",
                "rename 1 of tmp, 1",
                "fsync 1 of ., 1",
            ]
        );
    }

    #[test]
    fn the_first_call_that_fails_is_found_with_its_files() {
        let begin = "7 fdatasync(5</d/log-1.seg>) = 0\n8 pwritev(4</d/mark>, [], 1, 0 <unfinished ...>\n";
        let files = |rest: &str| injected(&format!("{begin}{rest}\n"), Path::new("/d"));
        assert_eq!(files("7 fsync(6</d>) = 0"), None);
        let whole = "7 fdatasync(5</d/log-2.seg>) = -1 EIO (Input/output error) (INJECTED)";
        assert_eq!(files(whole), Some(vec!["log-2.seg".into()]));
        let resumed = "8 <... pwritev resumed>) = -1 EIO (Input/output error) (INJECTED)";
        assert_eq!(files(&format!("{resumed}\n{whole}")), Some(vec!["mark".into()]));
        let rename = "8 rename(\"/d/tmp\", \"/d/snap\") = -1 EIO (Input/output error) (INJECTED)";
        assert_eq!(files(rename), Some(vec!["tmp".into(), "snap".into()]));
        assert_eq!(
            files("9 fsync(6</d>) = -1 EIO (Input/output error) (INJECTED)"),
            Some(vec![String::new()])
        );
    }
}
