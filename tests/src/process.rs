//! Runs part of a test in a child process.

use std::env;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use tokio::time::{sleep, timeout};

/// A process that runs one test of the same executable. The test finds a variable in its environment, and so
/// knows which part it has.
#[derive(Debug)]
pub struct Process {
    child: Child,
    input: ChildStdin,
    said: Arc<Mutex<Vec<String>>>,
}

impl Process {
    /// Starts a test in a process of its own.
    #[must_use]
    pub fn start(test: &str, variable: &str, value: &str) -> Self {
        let mut child = Command::new(env::current_exe().expect("a path"));
        child.args(["--exact", test, "--nocapture"]).env(variable, value);
        let mut child = child.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let output = child.stdout.take().expect("piped");
        let input = child.stdin.take().expect("piped");
        let said = Arc::new(Mutex::new(Vec::new()));
        let lines = said.clone();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                lines.lock().expect("no panic").push(line);
            }
        });
        Process { child, input, said }
    }

    /// Writes a line to its standard input.
    pub fn tell(&mut self, command: &str) {
        writeln!(self.input, "{command}").expect("it listens");
    }

    /// Sends it a signal, such as `-STOP`.
    pub fn signal(&self, name: &str) {
        let sent = Command::new("sh").args(["-c", &format!("kill {name} {}", self.child.id())]).status();
        assert!(sent.expect("kill runs").success());
    }

    /// The lines that it has written.
    #[must_use]
    pub fn said(&self) -> Vec<String> {
        self.said.lock().expect("no panic").clone()
    }

    /// Waits for a line with this text, and returns it.
    pub async fn says(&self, text: &str) -> String {
        let says = async {
            loop {
                if let Some(line) = self.said().into_iter().find(|line| line.contains(text)) {
                    return line;
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), says).await.expect("it says so")
    }

    /// Whether it still runs.
    pub fn runs(&mut self) -> bool {
        self.child.try_wait().expect("a status").is_none()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
