//! Makes one attempt at a task by running the command and reporting the result to the queue.

use std::collections::BTreeSet;
use std::future::pending;
use std::path::Path;
use std::time::Duration;

use atomix::QueueError;
use atomix::collections::queue::{self, Attempt, TakenTask};
use atomix::resource::encoding::Any;
use atomix::resource::fencing::Fencing;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::feedback::{Progress, Tail};
use super::shutdown::Shutdown;
use crate::args::{self, At, Handler};
use crate::exit::{Exit, Failure, Result, bail, failure};
use crate::job::{self, Ending, Environment, Job, Status};
use crate::output::durations::exact;
use crate::output::stderr;
use crate::output::text::shown;
use crate::resources::tasks::forms::utc;
use crate::resources::tasks::report::{self, Report};

/// The maximum size of a task that can be passed to a command. Linux limits an environment variable,
/// including its name, to 128 KiB.
const TASK_BYTES: usize = 131_000;
/// How long to wait for our own signal after the command was signaled. A service manager signals both the
/// command and this process, and the command may receive its signal first.
const SIGNAL_LAG: Duration = Duration::from_millis(250);
/// How long a worker waits after it returned a task because its session was about to expire. Without a pause,
/// it would take and return tasks as fast as it can until the session is renewed.
const RENEWAL_PAUSE: Duration = Duration::from_millis(250);
/// The likely reasons for losing a task, for use in an error message.
const LOSS: &str = "the task exceeded the queue's --patience or --time-limit, the task was aborted or \
    removed, or the cluster was unreachable";

/// The settings that all of a worker's attempts share.
pub(super) struct Attempts<'a> {
    pub(super) at: &'a At,
    pub(super) handler: &'a Handler,
    pub(super) grace: Duration,
    /// The command that undoes a task.
    pub(super) undo: Option<args::Job>,
    /// Whether this process makes only one attempt.
    is_alone: bool,
}

/// The outcome of an attempt.
pub(super) enum End {
    /// The command exited. The run counts as an attempt unless `--postpone-on` postponed the task. If the
    /// command failed, `error` describes the failure and what happens to the task next.
    Exited {
        code: u8,
        error: Option<String>,
    },
    /// A signal interrupted the run, so it doesn't count as an attempt. Contains the command's exit code,
    /// unless this process interrupted the command or never started it.
    Requeued(Option<u8>),
    /// The command couldn't be started, so the attempt doesn't count. Contains the supervisor's exit code.
    NotStarted(u8),
    /// The task can't be passed to a command. The attempt counts as failed.
    Undeliverable(Failure),
    Lost(Failure),
}

impl<'a> Attempts<'a> {
    /// Fails if the platform is unsupported or the flags contradict each other.
    pub(super) fn new(at: &'a At, handler: &'a Handler, is_alone: bool) -> Result<Self> {
        job::ensure_supported()?;
        let delayed = handler.retry_on.iter().chain(&handler.postpone_on).map(|(code, _)| code);
        let mut codes = BTreeSet::new();
        if let Some(code) = handler.dead_on.iter().chain(delayed).find(|code| !codes.insert(**code)) {
            bail!(
                Usage,
                "--dead-on, --retry-on and --postpone-on list exit code {code} more than once: remove the \
                 duplicate"
            );
        }
        Ok(Attempts {
            at,
            handler,
            grace: job::grace(handler.job.grace, handler.job.session_timeout)?,
            undo: None,
            is_alone,
        })
    }

    /// Sets the shell command that undoes a task.
    pub(super) fn undoing_with(self, undo: Option<&str>) -> Self {
        let job = |undo| args::Job { command: ["sh", "-c", undo].map(Into::into).into(), ..self.handler.job };
        Attempts { undo: undo.map(job), ..self }
    }

    /// Runs the command for a task and reports the result. If a process or file that the attempt needs can't
    /// be created, returns the task to the queue and fails.
    pub(super) async fn make(&self, task: TakenTask<Any>, mut shutdown: Shutdown) -> Result<End> {
        let path = &self.at.path;
        let id = task.attempt().id();
        let lost = |when: &str| End::Lost(failure!(LockLost, "task {id} of {path} was lost {when}"));
        let text = shown(&task, false);
        if let Some(misfit) = undeliverable_reason(&text, Some(task.attempt())) {
            self.report(task.fail(format!("the task {misfit}")), &shutdown).await;
            let advice = "if `atomix tasks dead` doesn't list the task and no other worker can run it, remove it \
                 with `atomix tasks cancel`";
            return Ok(End::Undeliverable(failure!("task {id} of {path} {misfit}; {advice}")));
        }
        if shutdown.has_begun() {
            self.report(task.give_back(), &shutdown).await;
            return Ok(End::Requeued(None));
        }
        // The session may have expired unnoticed while this process was paused.
        if task.valid_for() <= self.grace {
            drop(task.give_back());
            if !self.is_alone {
                shutdown.unless_begun(sleep(RENEWAL_PAUSE)).await;
            }
            return Ok(lost("before the command was started: retry"));
        }
        let report_file = Report::new_path();
        let (status, last_words) = match self.run(&task, text, report_file.as_deref(), &mut shutdown).await {
            Err(failure) => {
                self.report(task.give_back(), &shutdown).await;
                return Err(failure);
            }
            Ok((Ending::Lost, _)) => {
                // Don't wait for the response, because the cluster may be unreachable.
                drop(task.fail("the worker stopped the command because the cluster was unreachable"));
                return Ok(lost(&format!("and the command was stopped: {LOSS}")));
            }
            Ok(_) if task.valid_for().is_zero() => {
                return Ok(lost(
                    "before the command finished, so the task may run again: check what the command did",
                ));
            }
            Ok((Ending::Interrupted, _)) => return Ok(self.interrupt(task, None, &shutdown).await),
            Ok((Ending::Exited(status), last_words)) => (status, last_words),
        };
        let code = status.code;
        let (failure, sequel) = match report_file.as_deref().and_then(Report::read) {
            Some(Report::Result(result)) if code == 0 && !task.attempt().is_undo() => {
                self.report(task.done_with(&result), &shutdown).await;
                return Ok(End::Exited { code, error: None });
            }
            Some(Report::Sleep(ms)) => {
                (queue::Failure::postpone(Duration::from_millis(ms), "sleeping"), None)
            }
            Some(Report::Dead(error)) => (queue::Failure::permanent(error.clone()), Some(error)),
            _ => return Ok(self.conclude(task, status, &last_words, &shutdown).await),
        };
        self.report(task.fail(failure), &shutdown).await;
        Ok(End::Exited { code, error: sequel })
    }

    /// Runs the command. With `--keep-stderr`, also returns the end of its standard error.
    async fn run(
        &self,
        task: &TakenTask<Any>,
        text: String,
        report_file: Option<&Path>,
        shutdown: &mut Shutdown,
    ) -> Result<(Ending, String)> {
        let attempt = task.attempt();
        let progress = self.handler.extend.map(Progress::new).transpose();
        let progress = progress
            .map_err(|error| failure!("can't create the file for --extend: {error}; check TMPDIR"))?;
        let tail = self.handler.keep_stderr.then(Tail::new).transpose();
        let (tail, stderr) = tail.map_err(|error| job::unsupervised(&error))?.unzip();
        let mut environment = variables(text, attempt.number(), Some(attempt), progress.as_ref());
        environment.push((report::VARIABLE, report_file.map(|file| file.display().to_string())));
        let command = self.undo.as_ref().filter(|_| attempt.is_undo()).unwrap_or(&self.handler.job);
        let job = Job {
            is_alone: self.is_alone,
            finishes_at_sigterm: true,
            stderr,
            ..Job::new(self.at, command, self.grace, environment)
        };
        let extending = async {
            match &progress {
                Some(progress) => progress.follow(attempt).await,
                None => pending().await,
            }
        };
        let ended = tokio::select! {
            ended = job::watch(&job, || task.valid_for(), task.lost(), async || shutdown.interrupt().await) => ended,
            never = extending => match never {},
        };
        // Close our copy of the standard error pipe, which is the last writer, so that `tail` sees EOF.
        drop(job);
        let last_words = match tail {
            Some(tail) => tail.text().await,
            None => String::new(),
        };
        Ok((ended.map_err(|error| job::unsupervised(&error))?, last_words))
    }

    /// Returns a task to the queue after a signal interrupted its command. A task that is allowed only one
    /// attempt must not run again, so it fails instead.
    async fn interrupt(&self, task: TakenTask<Any>, code: Option<u8>, shutdown: &Shutdown) -> End {
        if task.attempt().is_last() && task.attempt().number() == 1 {
            let error = "a signal has ended the only attempt, so the task is dead";
            self.report(task.fail(error), shutdown).await;
            return End::Exited { code: code.unwrap_or(Exit::Interrupted as u8), error: Some(error.into()) };
        }
        self.report(task.give_back(), shutdown).await;
        End::Requeued(code)
    }

    /// Reports the result of a command that exited.
    async fn conclude(
        &self,
        task: TakenTask<Any>,
        status: Status,
        last_words: &str,
        shutdown: &Shutdown,
    ) -> End {
        let code = status.code;
        if code == 0 {
            self.report(task.done(), shutdown).await;
            return End::Exited { code, error: None };
        }
        if !status.is_started && code == Exit::Usage as u8 {
            self.report(task.give_back(), shutdown).await;
            return End::NotStarted(code);
        }
        if self.has_died_of_shutdown(status, shutdown).await {
            return self.interrupt(task, Some(code), shutdown).await;
        }
        let exit = describe(code);
        let error = if last_words.is_empty() { exit.clone() } else { format!("{exit}: {last_words}") };
        let (failure, sequel) = self.failure(code, error, task.attempt());
        self.report(task.fail(failure), shutdown).await;
        End::Exited { code, error: Some(format!("{exit}; {sequel}")) }
    }

    /// Returns `true` if the command failed because it received the signal that is shutting down this
    /// process.
    async fn has_died_of_shutdown(
        &self,
        Status { code, group_signal, .. }: Status,
        shutdown: &Shutdown,
    ) -> bool {
        // While the command is in the foreground, Ctrl-C reaches its process group but not this process.
        if self.is_alone && group_signal == Some(Signal::INT) {
            return true;
        }
        let is_ending = |signal| matches!(signal, Signal::INT | Signal::TERM | Signal::HUP | Signal::QUIT);
        let got_signal = group_signal.is_some() || signal_of(code).is_some_and(is_ending);
        got_signal && timeout(SIGNAL_LAG, shutdown.begun()).await.is_ok()
    }

    /// Returns the failure to report for an exit code, and a description of what happens to the task next.
    fn failure(&self, code: u8, error: String, attempt: &Attempt) -> (queue::Failure, String) {
        let delay = |rules: &[(u8, Duration)]| rules.iter().find(|rule| rule.0 == code).map(|rule| rule.1);
        if let Some(delay) = delay(&self.handler.postpone_on) {
            (queue::Failure::postpone(delay, error), format!("the task is postponed by {}", exact(delay)))
        } else if self.handler.dead_on.contains(&code) && !attempt.is_undo() {
            (queue::Failure::permanent(error), "the task is dead".into())
        } else {
            let (failure, wait) = match delay(&self.handler.retry_on) {
                Some(delay) => (queue::Failure::retry_after(delay, error), exact(delay)),
                None => (queue::Failure::new(error), "its backoff".into()),
            };
            (
                failure,
                if attempt.is_last() {
                    "that was the last attempt".into()
                } else {
                    format!("the task will be retried after {wait}")
                },
            )
        }
    }

    /// Waits for the queue to acknowledge a result. Errors are only printed, so that the command's exit code
    /// is preserved.
    async fn report(&self, report: impl Future<Output = Result<bool, QueueError>>, shutdown: &Shutdown) {
        let path = &self.at.path;
        let reported = tokio::select! {
            biased;
            reported = report => reported.map_err(|error| error.to_string()),
            () = shutdown.overdue() => Err("the cluster didn't respond before the worker had to stop".to_owned()),
        };
        match reported {
            Ok(true) => {}
            Ok(false) => stderr::tell(format_args!(
                "a task's result was ignored, because {path} had already taken the task back from this worker"
            )),
            Err(error) => {
                stderr::tell(format_args!(
                    "can't report a result to {path}: {error}; the task may run again"
                ));
            }
        }
    }
}

/// Returns the reason why a task can't be passed in environment variables, or `None` if it can.
pub(super) fn undeliverable_reason(text: &str, attempt: Option<&Attempt>) -> Option<String> {
    if text.len() > TASK_BYTES || text.contains('\0') {
        return Some(format!(
            "does not fit in the ATOMIX_TASK environment variable, because it is larger than \
             {TASK_BYTES} bytes or contains a zero byte"
        ));
    }
    let names = [("key", attempt?.key()), ("group", attempt?.group())];
    let (unfit, _) = names.into_iter().find(|(_, name)| name.is_some_and(|name| name.contains('\0')))?;
    Some(format!("has a zero byte in its {unfit}"))
}

/// Returns the environment variables for the command. Variables without a value are removed from its
/// environment, because this process may itself have been started for another task and inherited that task's
/// variables.
pub(super) fn variables(
    text: String,
    number: u32,
    attempt: Option<&Attempt>,
    progress: Option<&Progress>,
) -> Environment {
    vec![
        ("ATOMIX_TASK", Some(text)),
        ("ATOMIX_TASK_ATTEMPT", Some(number.to_string())),
        ("ATOMIX_TASK_ID", attempt.map(|attempt| attempt.id().to_string())),
        ("ATOMIX_TASK_TOKEN", attempt.map(|attempt| attempt.fencing_token().token.to_string())),
        ("ATOMIX_TASK_KEY", attempt.and_then(Attempt::key).map(str::to_owned)),
        ("ATOMIX_TASK_GROUP", attempt.and_then(Attempt::group).map(str::to_owned)),
        ("ATOMIX_TASK_HEADERS", attempt.and_then(headers)),
        ("ATOMIX_TASK_TICK", attempt.and_then(Attempt::tick).map(utc)),
        ("ATOMIX_TASK_PROGRESS", progress.map(|progress| progress.file.display().to_string())),
    ]
}

/// Returns the headers of a task as a JSON object, if it has any.
fn headers(attempt: &Attempt) -> Option<String> {
    attempt.headers().next().map(|_| serde_json::Value::from_iter(attempt.headers()).to_string())
}

/// Returns the signal that a shell-style exit code (128 plus the signal number) represents.
fn signal_of(code: u8) -> Option<Signal> {
    Signal::from_named_raw(code.checked_sub(128)?.into())
}

fn describe(code: u8) -> String {
    match signal_of(code).and_then(|signal| nix::sys::signal::Signal::try_from(signal.as_raw()).ok()) {
        Some(signal) => format!("exit code {code} ({signal})"),
        None => format!("exit code {code}"),
    }
}
