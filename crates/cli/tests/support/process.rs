//! Runs the binary in the background and reads its output while it is running.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::support::run::{Output, WAIT, command, ended};

/// A run whose lines on standard output are read as they come. Its standard input stays open.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    out: Lines<BufReader<ChildStdout>>,
}

/// Starts the binary.
pub(crate) fn start(arguments: &[&str]) -> Process {
    spawn(command(arguments))
}

/// Starts a command.
pub(crate) fn spawn(mut command: Command) -> Process {
    let mut child = command.stdin(Stdio::piped()).spawn().expect("the program starts");
    let out = BufReader::new(child.stdout.take().expect("standard output")).lines();
    Process { child, out }
}

impl Process {
    /// The next line.
    pub(crate) async fn line(&mut self) -> String {
        let line = tokio::time::timeout(WAIT, self.out.next_line()).await.expect("in time");
        match line.expect("standard output") {
            Some(line) => line,
            None => panic!("it has ended: {:?}", self.child.wait().await),
        }
    }

    /// Waits for a line on standard error that holds some words.
    pub(crate) async fn says(&mut self, words: &str) {
        let mut err = BufReader::new(self.child.stderr.as_mut().expect("standard error")).lines();
        let said = async {
            while let Some(line) = err.next_line().await.expect("standard error") {
                if line.contains(words) {
                    return;
                }
            }
            panic!("it has ended, and did not say {words}");
        };
        tokio::time::timeout(WAIT, said).await.expect("in time");
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id().expect("it runs")
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("a status").is_some()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.pid().cast_signed()).expect("a process id");
        kill_process(pid, signal).expect("a signal");
    }

    /// Waits for its end; what it said is without the lines that were read before.
    pub(crate) async fn ended(self) -> Output {
        let Process { mut child, mut out } = self;
        let stdin = child.stdin.take();
        let rest = async {
            let mut lines = String::new();
            while let Some(line) = out.next_line().await.expect("standard output") {
                lines.push_str(&format!("{line}\n"));
            }
            lines
        };
        let both = async { tokio::join!(rest, ended(child)) };
        let (out, ended) = tokio::time::timeout(WAIT, both).await.expect("in time");
        drop(stdin);
        Output { out, ..ended }
    }

    /// Writes to its standard input.
    pub(crate) async fn type_in(&mut self, text: &str) {
        let stdin = self.child.stdin.as_mut().expect("standard input");
        stdin.write_all(text.as_bytes()).await.expect("written");
    }

    /// Closes its standard input.
    pub(crate) fn close_stdin(&mut self) {
        self.child.stdin.take();
    }
}
