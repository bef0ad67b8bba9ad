//! The demo's child processes, each of which reports events as JSON lines on its standard output.

use std::process::Stdio;
use std::time::{Duration, Instant};

use atomix::Atomix;
use rustix::process::{Signal, kill_process};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Child;
use tokio::sync::mpsc;

use super::stage::{Stage, WAIT};
use crate::args;
use crate::client::session;
use crate::cluster::in_time;
use crate::exit::{Failure, Result, failure};
use crate::signals;

/// A child process that reports events. Dropping this value kills the process.
pub(super) struct Process<E> {
    name: &'static str,
    child: Child,
    arriving: mpsc::UnboundedReceiver<(Instant, E)>,
    /// The events that [`Process::next`] has returned.
    events: Vec<E>,
}

impl<E: Clone + DeserializeOwned + Send + 'static> Process<E> {
    /// Runs a hidden subcommand of this executable as a client of the demo's cluster.
    pub(super) fn start(stage: &Stage, name: &'static str, arguments: &[&str]) -> Result<Self> {
        let mut command = crate::server::config::unconfigured(std::env::current_exe()?);
        command.args(arguments).args(["--cluster", &stage.cluster.addresses().join(",")]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        let mut child = command.kill_on_drop(true).spawn().map_err(|error| failure!("{name}: {error}"))?;
        let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let (sender, arriving) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let Ok(event) = serde_json::from_str(&line) else { continue };
                let _ = sender.send((Instant::now(), event));
            }
        });
        Ok(Process { name, child, arriving, events: Vec::new() })
    }

    /// Waits for the next event, and returns it together with its arrival time.
    pub(super) async fn next(&mut self) -> Result<(Instant, E)> {
        let next = in_time(&format!("{} to report an event", self.name), WAIT, self.arriving.recv()).await?;
        let Some((at, event)) = next else { return Err(self.failure("exited early").await) };
        self.events.push(event.clone());
        Ok((at, event))
    }

    /// Consumes events until `times` of them have matched `is_wanted`.
    pub(super) async fn reports(&mut self, times: u64, is_wanted: impl Fn(E) -> bool) -> Result {
        for _ in 0..times {
            while !is_wanted(self.next().await?.1) {}
        }
        Ok(())
    }

    /// Discards the events that have already arrived.
    pub(super) fn skip_arrived(&mut self) {
        while self.arriving.try_recv().is_ok() {}
    }

    pub(super) fn signal(&self, signal: Signal) -> Result {
        kill_process(signals::pid(&self.child)?, signal).map_err(|error| failure!("{}: {error}", self.name))
    }

    /// Tells the process to exit cleanly and waits for it. Returns all events that weren't skipped.
    pub(super) async fn finish(mut self) -> Result<Vec<E>> {
        // `wait` closes the child's standard input, which tells the child to exit.
        let status = in_time(&format!("{} to exit", self.name), WAIT, self.child.wait()).await??;
        while let Some((_, event)) = self.arriving.recv().await {
            self.events.push(event);
        }
        if status.success() { Ok(self.events) } else { Err(self.failure(&format!("failed: {status}")).await) }
    }

    /// Builds the error for a process that exited, including what it wrote to standard error.
    async fn failure(&mut self, what: &str) -> Failure {
        let mut errors = String::new();
        let _ = self.child.stderr.as_mut().expect("a pipe").read_to_string(&mut errors).await;
        failure!("{} {what}: {}", self.name, errors.trim())
    }
}

/// Runs `work` in a child process of the demo until it finishes or standard input closes, and then closes the
/// session.
pub(super) async fn as_child(
    cluster: &args::Cluster,
    session_timeout: Duration,
    work: impl AsyncFnOnce(&Atomix) -> Result,
) -> Result {
    // On Linux, ask the kernel to kill this process when the thread that started it exits. This works even
    // while the process is frozen. On other systems, the process has to notice that its standard input
    // closed, so it is left behind if the demo is killed while it is frozen.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).map_err(std::io::Error::from)?;
    // Don't warn about outages, because the demo causes them on purpose.
    session::print_warnings("off");
    let atomix = session::connect(cluster, session_timeout, false).await?;
    tokio::select! {
        end = work(&atomix) => end?,
        () = signals::stdin_closed() => {}
    }
    session::close(&atomix, cluster.timeout).await;
    Ok(())
}

/// Reports an event from this child process to the demo.
pub(super) fn report(event: &impl Serialize) {
    println!("{}", serde_json::to_string(event).expect("events are plain data"));
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::super::{holder, member};
    use super::*;

    #[track_caller]
    fn check<E: Serialize + DeserializeOwned + Debug + PartialEq>(events: &[E], wrong: &[&str]) {
        for event in events {
            let line = serde_json::to_string(event).expect("JSON");
            assert!(!line.contains('\n'), "{line}");
            assert_eq!(&serde_json::from_str::<E>(&line).expect("an event"), event);
        }
        for line in wrong {
            assert!(serde_json::from_str::<E>(line).is_err(), "{line}");
        }
    }

    #[test]
    fn lines_are_read_as_written() {
        use holder::Event::{Granted, Lost, Refused, Written};
        let events = [Granted(7), Written(3), Refused { number: 4, greatest: 12 }, Lost];
        check(&events, &["", "granted", r#"{"Granted":"x"}"#, r#"{"Refused":1}"#]);
        let name = || "a".to_owned();
        let ran = member::Event::Ran(name(), 7);
        let answered = member::Event::Answered(name(), 3);
        let lost = member::Event::Lost(name(), 4);
        let left = member::Event::Left(name());
        check(&[ran, answered, lost, left], &["", "ran a 1", r#"{"Ran":["a"]}"#, r#"{"Left":4}"#]);
    }
}
