//! Runs each case in a new child process of the test executable.
//!
//! Tokio seeds `select!` and `watch` from a process-wide counter, which can't be overridden without
//! `--cfg tokio_unstable`. A run is therefore only reproducible if it has its own process.
//!
//! The child calls the test function again from the top. If the function contains earlier simulations, the
//! child skips them and uses the outcomes that its parent sent. It then runs one case of the current
//! simulation and exits.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::panic::Location;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::{env, thread};

use serde::{Deserialize, Serialize};

use super::{Case, Settings, case, ending};
use crate::{Failure, Run, Summary, World};

/// The environment variable that tells a process that it is a child.
const CHILD: &str = "ATOMIX_SIM_CHILD";
/// The marker in a child's standard output that separates the program's own output from the encoded result.
const RESULT: &[u8] = b"\n\0atomix-sim result\0";
/// The maximum number of bytes of a child's output to include in a report.
const PRINTED_BYTES: usize = 4 << 10;

pub(super) const OTHER_SIMULATIONS: &str = "the test function started different simulations when it was \
                                            rerun for a seed; it must start the same simulations in the \
                                            same order every time";

/// The result that a simulation returned to its test function.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Outcome {
    Passed(Summary),
    Failed(String),
    Ran(Vec<Run>),
}

/// The arguments that a parent sends to its child over standard input.
#[derive(Serialize, Deserialize)]
struct ChildArgs {
    earlier: Vec<Outcome>,
    /// The source location of the call that started the simulation.
    place: String,
    case: Case,
    /// Whether a panic also prints its usual message and backtrace.
    is_replay: bool,
}

/// The arguments of this process, if it is a child.
static CHILD_ARGS: LazyLock<Option<ChildArgs>> = LazyLock::new(|| {
    env::var_os(CHILD)?;
    let mut bytes = Vec::new();
    let child_args = io::stdin().read_to_end(&mut bytes).ok().and_then(|_| postcard::from_bytes(&bytes).ok());
    Some(
        child_args.unwrap_or_else(|| {
            panic!("{CHILD} is reserved for the simulator; remove it from the environment")
        }),
    )
});

thread_local! {
    /// The outcomes of the simulations that the current test function has run so far.
    static EARLIER: RefCell<Vec<Outcome>> = const { RefCell::new(Vec::new()) };
}

/// Runs a simulation and returns its outcome.
///
/// In the parent, this function calls `search`. In a child, it returns the recorded outcome of an earlier
/// simulation, or runs the child's case and exits the process.
#[track_caller]
pub(super) fn outcome(
    settings: &Settings,
    scenario: impl FnOnce(&mut World) + Send,
    search: impl FnOnce(&Runner) -> Outcome,
) -> Outcome {
    assert!(!ending::is_running(), "a simulation can't run inside another one");
    let thread = thread::current().name().map(String::from);
    let thread =
        thread.expect("a simulation must start on the test's own thread, which is named after the test");
    let earlier = EARLIER.with_borrow(Vec::clone);
    let place = Location::caller().to_string();
    let outcome = match &*CHILD_ARGS {
        None => search(&Runner { test: Some(thread).filter(|name| name != "main"), earlier, place }),
        Some(child_args) => match child_args.earlier.get(earlier.len()) {
            Some(outcome) => outcome.clone(),
            None if child_args.place != place => panic!("{OTHER_SIMULATIONS}"),
            None => ending::run(&child_args.case, settings, child_args.is_replay, scenario, report),
        },
    };
    EARLIER.with_borrow_mut(|earlier| earlier.push(outcome.clone()));
    outcome
}

/// Returns `true` if this process is a child that runs a single case for its parent.
pub(super) fn is_child() -> bool {
    CHILD_ARGS.is_some()
}

fn report(run: &Run) {
    let result = postcard::to_allocvec(run).expect("a run is plain data");
    // Write through a duplicate of the file descriptor, because a blocked task may be holding the lock on
    // `stdout`.
    let stdout = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned().map(std::fs::File::from);
    // If the write fails, the parent finds no result and reports this process's output instead.
    let _ = stdout.and_then(|mut stdout| stdout.write_all(&[RESULT, &result].concat()));
}

/// Starts the child processes for one simulation.
pub(super) struct Runner {
    /// The name of the test, or `None` if the simulation isn't running under a test harness.
    test: Option<String>,
    earlier: Vec<Outcome>,
    place: String,
}

/// The result of a child process, along with everything that it printed.
pub(super) struct ChildOutput {
    pub(super) run: Run,
    pub(super) printed: String,
}

impl Runner {
    /// Returns this simulation's position in its test function, counting from 1.
    pub(super) fn ordinal(&self) -> usize {
        self.earlier.len() + 1
    }

    /// Returns the command that replays a case.
    pub(super) fn replay_command(&self, case: &Case) -> String {
        let value =
            if self.earlier.is_empty() { case.to_string() } else { format!("{}:{case}", self.ordinal()) };
        let Some(test) = &self.test else { return format!("run it again with {}={value}", case::SEED) };
        let package = env::var("CARGO_PKG_NAME").map(|name| format!(" -p {name}")).unwrap_or_default();
        let is_ignored =
            env::args_os().any(|argument| argument == "--ignored" || argument == "--include-ignored");
        let ignored = if is_ignored { " --include-ignored" } else { "" };
        format!("{}={value} cargo test{package} -- --exact {test} --nocapture{ignored}", case::SEED)
    }

    /// Runs a case in a child process. Returns an error if the child can't be started or never reaches the
    /// simulation.
    pub(super) fn run(&self, case: &Case, is_replay: bool) -> Result<ChildOutput, String> {
        let output = self
            .output(case, is_replay)
            .map_err(|error| format!("can't start a child process to run a seed: {error}"))?;
        let at = output.stdout.windows(RESULT.len()).position(|window| window == RESULT);
        let (stdout, result) = output.stdout.split_at(at.unwrap_or(output.stdout.len()));
        let printed = [stdout, &output.stderr].map(String::from_utf8_lossy).concat();
        if let Some(Ok((run, _))) = result.get(RESULT.len()..).map(postcard::take_from_bytes) {
            // Fill in the seed ourselves. If the child panicked while the simulator's state was locked, it
            // couldn't read the seed from that state.
            return Ok(ChildOutput { run: Run { seed: case.seed, ..run }, printed });
        }
        let last = &printed[printed.ceil_char_boundary(printed.len().saturating_sub(PRINTED_BYTES))..];
        if !printed.contains(ending::START_MARKER) {
            return Err(format!(
                "the child process for a seed never reached the simulation. Each seed reruns the test \
                 function, so that function must start the simulation on the test's own thread and follow \
                 the same path every time. The process printed:\n{last}"
            ));
        }
        let message = format!(
            "the child process for the seed died with {}:\n{}",
            output.status,
            last.replace(ending::START_MARKER, "")
        );
        Ok(ChildOutput {
            run: ending::without_timeline(case.seed, Failure { message, place: None }),
            printed,
        })
    }

    fn output(&self, case: &Case, is_replay: bool) -> io::Result<std::process::Output> {
        let executable = env::current_exe()?;
        // A rebuild may replace the executable during a long simulation. On Linux, this link still refers to
        // the running version.
        let running = std::path::PathBuf::from(format!("/proc/{}/exe", std::process::id()));
        let mut command = Command::new(if executable.exists() { &executable } else { &running });
        command.arg0(&executable);
        match &self.test {
            Some(test) => command.args([test, "--exact", "--include-ignored", "--nocapture", "--quiet"]),
            None => command.args(env::args_os().skip(1)),
        };
        command.env(CHILD, "1").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child_args = postcard::to_allocvec(&(&self.earlier, &self.place, case, is_replay))
            .expect("orders are plain data");
        let mut child = command.spawn()?;
        let stdin = child.stdin.take();
        thread::scope(|scope| {
            // Write from another thread to avoid a deadlock, because the child may print a lot before it
            // reads its input. If it never reads the input, its output will explain why.
            scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(&child_args)));
            child.wait_with_output()
        })
    }
}
