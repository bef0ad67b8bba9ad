//! The exit codes that scripts can rely on, and one-line error messages that state a cause and a remedy.

pub(crate) mod changes;
pub(crate) mod denial;
pub(crate) mod too_large;

use std::fmt;
use std::io::{self, Write};
use std::path::Path;

use atomix::advice::REJOIN;
use atomix::host::files::{self, Need};
use atomix::resource::CallError;
use atomix::shards::ShardsError;
use atomix::{
    BusError, DirectoryProblem, Effect, Error, GroupError, HasEffect, JournalError, LockError, MapError,
    MessageError, NotDone, QueueError, RateLimitError, ResourceError, StreamEnd, ValueError, WatchEnd,
};
use atomix_service::ServiceError;

use crate::output::{terminal, text};

/// The exit codes that all `atomix` commands use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded.
    Ok = 0,
    /// The cluster, the resource or the operating system rejected the operation.
    ///
    /// Normally, nothing was changed. A command that makes several changes, such as `member add` or
    /// `backup --keep`, reports the steps that it completed.
    Refused = 1,
    /// The command-line arguments are invalid.
    Usage = 2,
    /// The command couldn't reach a server that knows the leader in time.
    Unreachable = 3,
    /// The operation may have taken effect or may still do so, or it took effect but its result is missing.
    /// The error message says which of these applies.
    OutcomeUnknown = 4,
    /// A lock, or something else that the command was holding, was lost.
    LockLost = 5,
    /// The data directory can't be used because it belongs to another server or cluster, isn't writable, is
    /// in use or is corrupt, or because its disk failed.
    DataDirectory = 6,
    /// Another running process is using this server's identity.
    DuplicateIdentity = 7,
    /// A condition of a transaction wasn't met, so nothing was changed.
    Unmet = 10,
    /// The command was interrupted by a signal.
    Interrupted = 130,
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        (exit as u8).into()
    }
}

/// Writes a line to standard output, like `println!`.
///
/// If the write fails, the process exits without closing its session, which then expires. It exits silently
/// if the reader closed the pipe, and prints the error otherwise.
macro_rules! say {
    ($($line:tt)*) => {
        $crate::exit::print(format_args!($($line)*))
    };
}

/// Creates a [`Failure`] with a formatted message. The exit code is [`Exit::Refused`] unless the first
/// argument names a different `Exit` variant.
macro_rules! failure {
    ($exit:ident, $($message:tt)+) => {
        $crate::exit::Failure::new($crate::exit::Exit::$exit, format!($($message)+))
    };
    ($($message:tt)+) => {
        $crate::exit::failure!(Refused, $($message)+)
    };
}

/// Returns early with a [`failure`].
macro_rules! bail {
    ($($failure:tt)+) => {
        return Err($crate::exit::failure!($($failure)+))
    };
}
pub(crate) use {bail, failure, say};

/// The result of a command.
pub(crate) type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// Writes `line` and a newline to standard output. See [`say`].
pub(crate) fn print(line: impl fmt::Display) {
    write(format!("{line}\n").as_bytes());
}

/// Prints a multi-line report, either as pretty-printed JSON or as text.
pub(crate) fn print_report(is_json: bool, json: serde_json::Value, text: String) {
    let report = if is_json { format!("{json:#}") } else { text };
    print(text::listed_value(report.trim_end()));
}

/// Writes bytes to standard output, and handles errors like [`say`].
pub(crate) fn write(bytes: &[u8]) {
    match try_write(bytes) {
        Ok(true) => {}
        Ok(false) => std::process::exit(Exit::Ok as i32),
        Err(failure) => std::process::exit(print_failure(&failure) as i32),
    }
}

/// Writes bytes to standard output, escaped for a terminal. Returns `false` if the reader closed the pipe.
pub(crate) fn try_write(bytes: &[u8]) -> Result<bool> {
    match io::stdout().write_all(&terminal::for_stdout(bytes)).and_then(|()| io::stdout().flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        // Commands print their result after making a change, so the change may already have happened.
        Err(error) if changes::is_expected() => {
            bail!(
                OutcomeUnknown,
                "can't write to standard output: {error}; the command may have taken effect, so check before you retry"
            )
        }
        Err(error) => {
            bail!(
                "can't write to standard output: {error}; free up disk space, or redirect the output somewhere else"
            )
        }
    }
}

/// Writes a message to standard error, keeping standard output free for results. Waits at most a second if
/// nothing is reading standard error.
pub(crate) fn note(words: &str) {
    crate::output::stderr::tell(words);
    crate::output::stderr::flush();
}

/// Prints a failure as a [`note`], and returns its exit code.
pub(crate) fn print_failure(failure: &Failure) -> Exit {
    note(&failure.message);
    failure.exit
}

/// The error that a failed command reports.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The exit code for the process.
    pub exit: Exit,
    /// A one-line message that states the cause of the failure and how to fix it.
    pub message: String,
}

impl Failure {
    /// Creates a failure with the given exit code and message.
    #[must_use]
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Failure { exit, message: message.into() }
    }
}

/// Fails with [`Exit::Refused`] unless the condition holds.
pub(crate) fn ensure(condition: bool, message: impl Into<String>) -> Result {
    if condition { Ok(()) } else { Err(Failure::new(Exit::Refused, message)) }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        use Exit::{DataDirectory, DuplicateIdentity, LockLost, Refused, Unreachable, Usage};
        let (exit, advice) = match &error {
            // A denial's message already says what to do.
            Error::Denied(_) => return Failure::new(Refused, error.to_string()),
            _ if has_obstacle(&error, Need::WriteDirectory) => {
                return Failure::new(DataDirectory, error.to_string());
            }
            Error::Settings(_) => (Usage, "see `atomix --help`"),
            Error::DataDirectory { path, problem, .. } => (DataDirectory, &*advice(path, *problem)),
            Error::DuplicateIdentity(_) => (
                DuplicateIdentity,
                "don't empty either data directory until you know which one is the copy. If this server is the \
                 original, or is meant to replace the other process, stop the other process. Otherwise, start this \
                 server with its own empty data directory",
            ),
            Error::CannotListen { .. } => (
                Refused,
                "set --listen to a free address on this machine. If others reach the server at a different \
                 address, set --advertise to that one",
            ),
            Error::Unreachable { .. } => (
                Unreachable,
                "check --cluster, and run `atomix status` to see whether a majority of the servers is running",
            ),
            Error::DifferentClusters(_) => (
                Usage,
                "make sure that all servers in --cluster belong to the same cluster; see `atomix \
                     status`",
            ),
            Error::DiskFailed(_) => (
                DataDirectory,
                "repair the disk, then start the server again; the disk may hold the last copy of the \
                 data, so don't replace it unless the other servers have a leader",
            ),
            Error::Stopped(_) | Error::Storage(_) => {
                (DataDirectory, "fix the cause, then start the server again")
            }
            Error::Resource(ResourceError::NotDone(NotDone::TooLarge)) => {
                return Failure::new(Refused, format!("{error}; {}", too_large::advice()));
            }
            Error::Resource(error) => resource(error),
            Error::Lost(_) => (LockLost, "another client may hold it now"),
            other => by_effect(other.effect()),
        };
        Failure::new(exit, format!("{error}; {advice}"))
    }
}

/// Returns whether a file's owner or mode keeps this process from using the data directory that `error` is
/// about. The error then already says how to fix that, and needs no other advice.
pub(crate) fn has_obstacle(error: &Error, need: Need) -> bool {
    use DirectoryProblem::{Failing, Unusable};
    let Error::DataDirectory { path, problem: Unusable | Failing, .. } = error else { return false };
    files::obstacle(path, need).is_some()
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        match error {
            ServiceError::Replica(error) => error.into(),
            ServiceError::Settings(message) => Failure::new(Exit::Usage, message),
            error => Failure::new(Exit::Refused, error.to_string()),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Failure::new(Exit::Refused, error.to_string())
    }
}

impl<E: fmt::Display + Send + Sync + 'static> From<CallError<E>> for Failure {
    fn from(error: CallError<E>) -> Self {
        Error::from(error).into()
    }
}

macro_rules! from {
    ($($error:ty),+) => {
        $(impl From<$error> for Failure {
            fn from(error: $error) -> Self {
                Error::from(error).into()
            }
        })+
    };
}
from!(
    BusError,
    GroupError,
    JournalError,
    LockError,
    RateLimitError,
    MapError,
    MessageError,
    QueueError,
    ResourceError,
    ShardsError,
    StreamEnd,
    ValueError,
    WatchEnd
);

/// Returns the exit code and advice for an error, based only on whether the operation took effect.
fn by_effect(effect: Effect) -> (Exit, &'static str) {
    match effect {
        Effect::NotDone => (Exit::Refused, "nothing was changed"),
        Effect::Unknown => (Exit::OutcomeUnknown, "check whether the operation took effect before you retry"),
        Effect::Done => (Exit::OutcomeUnknown, "the operation took effect, so don't repeat it"),
    }
}

fn resource(error: &ResourceError) -> (Exit, &'static str) {
    let advice = match error {
        ResourceError::Undecodable if !changes::is_expected() => {
            "this command can't read the type of data that the resource contains"
        }
        error if !error.is_not_done() => return by_effect(error.effect()),
        ResourceError::NotDone(NotDone::TimedOut) => {
            return (
                Exit::Unreachable,
                "run `atomix status` to see whether a majority of the servers is running",
            );
        }
        ResourceError::NotDone(NotDone::AnswerLost) => {
            return (Exit::Unreachable, "check the network, or request less data at a time");
        }
        ResourceError::BadPath(_) => "use a path such as /users or /jobs/nightly",
        ResourceError::WrongKind { .. } => "choose another path",
        ResourceError::OtherConfiguration { .. } => {
            "all clients must use the same settings, so change this client's settings or use another \
             path. If nobody needs the resource's contents, you can delete and recreate it instead"
        }
        ResourceError::Stopped(_) => {
            "fix the resource's code, restart all servers with the new code, and then run `atomix resume`"
        }
        ResourceError::Unencodable => {
            "this map was created by Atomix 0.1.0, so this command can only store strings in it: use a new map"
        }
        ResourceError::NotDone(NotDone::Full) => {
            "nothing was changed. To make the servers accept writes again, enlarge their disks, or delete resources \
             that you no longer need (`atomix list --sort bytes` finds the largest). Never delete files in a data \
             directory"
        }
        ResourceError::NotDone(NotDone::OverQuota) => {
            "nothing was changed; `atomix list --sort bytes` finds the largest resources"
        }
        ResourceError::InUse(_) => {
            "if its holders are still working, let them finish (`atomix holders` lists them); otherwise use --force to revoke what they hold and delete it"
        }
        ResourceError::NotDone(NotDone::Forbidden | NotDone::TooManyResources | NotDone::TooManyHandles) => {
            "nothing was changed"
        }
        ResourceError::NotDone(NotDone::WaitingPeriod { .. }) => "retry after that time, or wait longer",
        ResourceError::NotDone(_) => "you can safely retry",
        _ => "nothing was changed",
    };
    (Exit::Refused, advice)
}

/// Returns advice on how to fix a problem with the data directory at `path`.
fn advice(path: &Path, problem: DirectoryProblem) -> String {
    let verify = format!("`atomix log verify {}` shows what is wrong", path.display());
    let advice = match problem {
        DirectoryProblem::InUse => "stop the other server, or choose another --data-dir",
        DirectoryProblem::Unusable if files::is_data_directory(path) => {
            "fix the cause, such as a read-only mount, and start the server again. Don't switch to another \
             --data-dir, because the server would start without its data"
        }
        DirectoryProblem::Unusable => "choose a --data-dir that the server can create and write to",
        DirectoryProblem::Failing => "check the disk and the file permissions, then start the server again",
        DirectoryProblem::Corrupt => {
            &format!("{verify}; {REJOIN}. Restore a backup only if no other server has the data")
        }
        DirectoryProblem::Irreparable => &format!(
            "{verify}; don't delete the directory, because it may contain writes that aren't in any \
             backup. Run `atomix restore` on a standby's data directory if the cluster has a standby, or \
             on your latest backup if it doesn't. Starting with an empty directory creates a new cluster \
             without any of the data"
        ),
        DirectoryProblem::Foreign => {
            "check that --data-dir is the right directory. If the files belong to another program or \
             storage backend, leave them alone. Otherwise, move the unrelated files out of it"
        }
        DirectoryProblem::OtherVersion => {
            &format!("the data is intact, so start the version that wrote it. If you can't, {REJOIN}")
        }
        DirectoryProblem::Unreadable => {
            "the data is intact, so start the application that wrote it, or make your state type compatible with \
             the stored data, for example by adding `#[serde(default)]` to a new field"
        }
        DirectoryProblem::Sealed => &verify,
        DirectoryProblem::OtherCluster => {
            "check that --data-dir is the right directory, and that --seeds, --bootstrap or --join lists \
             servers from the same cluster as that directory"
        }
        _ => "choose another --data-dir",
    };
    advice.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(error: Error, exit: Exit) {
        let failure = Failure::from(error);
        assert_eq!(failure.exit, exit, "{failure}");
        assert!(!failure.message.contains('\n'), "{failure}");
    }

    #[test]
    fn a_change_with_an_unreadable_reply_is_not_reported_as_refused() {
        for (is_change, exit) in [(true, Exit::OutcomeUnknown), (false, Exit::Refused)] {
            changes::expect(is_change);
            check(ResourceError::Undecodable.into(), exit);
        }
    }

    #[test]
    fn errors_have_their_codes() {
        let directory = |problem| Error::DataDirectory { path: "d".into(), problem, reason: "r".into() };
        check(Error::Settings("s".into()), Exit::Usage);
        check(directory(DirectoryProblem::InUse), Exit::DataDirectory);
        check(directory(DirectoryProblem::Foreign), Exit::DataDirectory);
        check(Error::DuplicateIdentity("d".into()), Exit::DuplicateIdentity);
        check(Error::DiskFailed("d".into()), Exit::DataDirectory);
        check(Error::Unreachable { tried: vec!["a:1".into()], reason: "r".into() }, Exit::Unreachable);
        check(Error::SessionEnded, Exit::OutcomeUnknown);
        check(ResourceError::Unknown("r".into()).into(), Exit::OutcomeUnknown);
        check(ResourceError::Unconfirmed("r".into()).into(), Exit::OutcomeUnknown);
        check(ResourceError::NotDone(NotDone::TimedOut).into(), Exit::Unreachable);
        check(ResourceError::NotDone(NotDone::AnswerLost).into(), Exit::Unreachable);
        check(ResourceError::NotDone(NotDone::Busy).into(), Exit::Refused);
        check(ResourceError::BadPath("p".into()).into(), Exit::Refused);
        check(ResourceError::InUse("/p".into()).into(), Exit::Refused);
        check(LockError::QueueFull.into(), Exit::Refused);
        check(GroupError::Lost { may_have_run: false }.into(), Exit::Refused);
        check(GroupError::Lost { may_have_run: true }.into(), Exit::OutcomeUnknown);
        check(GroupError::NoOutput("r".into()).into(), Exit::OutcomeUnknown);
        check(ResourceError::PartlyDone("r".into()).into(), Exit::OutcomeUnknown);
    }

    #[test]
    fn a_server_is_not_sent_away_from_its_data() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("lock"), "").unwrap();
        let said = advice(directory.path(), DirectoryProblem::Unusable);
        assert!(said.contains("without its data") && !said.contains("choose"), "{said}");
    }

    /// Each remedy fits its problem, and names an empty directory at most once.
    #[test]
    fn each_problem_of_a_data_directory_has_advice_of_its_own() {
        for (problem, words, wrong) in [
            (DirectoryProblem::InUse, &["in use", "stop"][..], &["empty"][..]),
            (DirectoryProblem::Unusable, &["create and write to"], &["empty"]),
            (
                DirectoryProblem::Failing,
                &["disk", "permissions", "start the server again"],
                &["choose", "empty"],
            ),
            (
                DirectoryProblem::Corrupt,
                &["`atomix log verify d/1`", "empty one, using its usual seeds"],
                &[],
            ),
            (DirectoryProblem::Irreparable, &["`atomix log verify d/1`", "backup", "empty"], &["--join"]),
            (DirectoryProblem::Foreign, &["move", "out of it"], &["cluster", "version", "empty"]),
            (DirectoryProblem::OtherVersion, &["start the version that wrote it", "--join"], &["cluster"]),
            (DirectoryProblem::OtherCluster, &["of another cluster", "--bootstrap"], &["version", "empty"]),
        ] {
            let failure =
                Failure::from(Error::DataDirectory { path: "d/1".into(), problem, reason: "r".into() });
            assert_eq!(failure.exit, Exit::DataDirectory);
            let said = &failure.message;
            assert!(words.iter().all(|word| said.contains(word)), "{words:?} in {said}");
            assert!(!wrong.iter().any(|word| said.contains(word)), "{wrong:?} in {said}");
            assert!(said.matches("empty").count() <= 1, "{said}");
            let before_emptying = said.split_once("empty").map(|(before, _)| before);
            assert!(before_emptying.is_none_or(|it| it.contains("unless") || it.contains("don't")), "{said}");
        }
    }
}
