//! Error messages that tell a rejected client which permission it is missing.

use std::iter;
use std::sync::OnceLock;

use atomix::permissions::ANONYMOUS;
use atomix::resource::text::shell_word;
use atomix::{Denial, Error, MissingRight, NotDone, ResourceError, Right};
use clap::ArgMatches;

use super::{Failure, changes, failure};
use crate::output::text::message;

/// The error message for a client that isn't mentioned in any ACL rule. The message contains no path, because
/// the server rejects such a client before it requests one.
const NO_RULES: &str = "no rule allows this client to access the cluster";
/// The advice to append to `NO_RULES` if we can't tell from the command line which path the client needs.
const FIRST_RULE: &str =
    "ask an operator to add a rule for this client with `atomix permit add CLIENT RIGHTS PREFIX`";
/// Tells the user where to find the client name for a new rule, because a client that uses an access token
/// doesn't know its own name.
const NAME: &str = "the server's log shows the name to use for CLIENT";

/// The permission that this process's command needs, and its path unless the command's input chooses the paths.
static NEEDED: OnceLock<(Right, Option<String>)> = OnceLock::new();

/// Records which permission the command needs. Call `changes::expect_of` first.
pub(crate) fn expect_of(line: &ArgMatches) {
    if line.subcommand_name() == Some("import") && changes::is_expected() {
        _ = NEEDED.set((Right::Write, None));
    } else if let Some((right, path)) = needs(line) {
        _ = NEEDED.set((right, Some(path)));
    }
}

/// Converts the error from a request that requires the `manage` permission at `/`.
pub(crate) fn of_manager(error: Error) -> Failure {
    match error {
        Error::Denied(Denial::Forbidden) | Error::Resource(ResourceError::NotDone(NotDone::Forbidden)) => {
            failure!(
                "no rule allows this request, which requires the `manage` permission at /: use a certificate or token \
                 that has this permission, or ask an operator to run `atomix permit add CLIENT manage /`"
            )
        }
        error => error.into(),
    }
}

/// Converts an error into a failure, for a request that is open to every client that has at least one ACL
/// rule. Examples are connecting and reading a server's status.
pub(crate) fn of_any_client(error: Error) -> Failure {
    match error {
        Error::Denied(Denial::Forbidden) => {
            failure!("{NO_RULES}: {}; {NAME}", needed_rule().as_deref().unwrap_or(FIRST_RULE))
        }
        error => error.into(),
    }
}

/// Replaces the generic denial text in `failure` with a description of the missing permission. Other failures
/// are returned unchanged.
pub(crate) fn naming(missing: &MissingRight, failure: Failure) -> Failure {
    let mut words = missing.to_string();
    if missing.client() == ANONYMOUS {
        // A rule for `anonymous` would apply to every client without a token, so suggest a token first.
        words.insert_str(
            0,
            "this client didn't send an access token: if you have one, pass it with --token-file. Without a token, ",
        );
    }
    replace_denial(failure, &words)
}

/// Replaces the generic denial text in `failure`, if there is one, with `words`.
///
/// This has to search the message, because the details become known only after the command has failed, and
/// the public `Failure` type holds nothing but text. It works however the denial is worded.
fn replace_denial(failure: Failure, words: &str) -> Failure {
    Failure { message: failure.message.replacen(&Denial::Forbidden.to_string(), words, 1), ..failure }
}

/// If an access denial doesn't say which permission the command needs at which path, adds those details.
///
/// Servers don't provide these details to a client that has no rules.
pub(crate) fn of_command(failure: Failure) -> Failure {
    let Some(rule) = needed_rule() else { return failure };
    replace_denial(failure, &format!("no rule allows this request: {rule}; {NAME}"))
}

/// Says how to get the permission that the command needs, if the command line tells us the path.
fn needed_rule() -> Option<String> {
    let Some((right, Some(path))) = NEEDED.get() else { return None };
    Some(format!(
        "the command needs the `{right}` permission at {path}, so ask an operator to run \
         `atomix permit add CLIENT {right} {}`",
        shell_word(path)
    ))
}

/// Replaces a missing `read` permission with the one that the whole command needs. For example, `queue clear`
/// first checks whether the queue exists, so the server only reports that `read` is missing.
pub(crate) fn for_whole_command(missing: MissingRight) -> MissingRight {
    let Some((right, path)) = NEEDED.get() else { return missing };
    let is_same_path = path.as_ref().is_none_or(|path| path == missing.path());
    if is_same_path && missing.right() == Right::Read && *right != Right::Read {
        MissingRight::new(missing.client(), *right, missing.path())
    } else {
        missing
    }
}

/// Returns the permission that a command line needs and the path at which it is needed.
fn needs(line: &ArgMatches) -> Option<(Right, String)> {
    let commands = Vec::from_iter(iter::successors(line.subcommand(), |(_, flags)| flags.subcommand()));
    let right = match Vec::from_iter(commands.iter().map(|(name, _)| *name))[..] {
        ["backup" | "export" | "permit", ..] | ["session", "end"] => {
            return Some((Right::Manage, "/".into()));
        }
        ["member", _] if changes::is_expected() => return Some((Right::Manage, "/".into())),
        ["delete" | "resume" | "revoke"] => Right::Manage,
        ["lock" | "election" | "semaphore" | "shards", "run"] => Right::Own,
        _ if !changes::is_expected() => Right::Read,
        ["group" | "semaphore" | "shards", _] => Right::Own,
        _ => Right::Write,
    };
    let (_, flags) = commands.last()?;
    let path = ["path", "under"].into_iter().find_map(|name| flags.try_get_one::<String>(name).ok()?)?;
    Some((right, message(path)))
}
