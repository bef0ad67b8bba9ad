//! Messages that name the right which a refused client lacks.

use std::iter;

use atomix::permissions::ANONYMOUS;
use atomix::resource::text::shell_word;
use atomix::{Denial, Error, MissingRight, NotDone, ResourceError, Right};
use clap::ArgMatches;

use super::{Failure, changes, failure};
use crate::output::text::message;

/// The denial of a client without any rule. The server refuses it before it has named a path.
const NO_RULES: &str = "no rule allows this client to access the cluster";
/// The remedy for that, if the command line has no path either.
const FIRST_RULE: &str =
    "ask an operator to add its first rule with `atomix permit add CLIENT RIGHTS PREFIX`";
/// Where to find the name for a rule. A client with a token does not know its own name.
const NAME: &str = "the server's log shows the name to use for CLIENT";

/// Converts the error of a request that needs the right `manage` at `/`.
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

/// Converts the error of a request for which any rule is enough: connecting, or reading the status.
pub(crate) fn of_any_client(error: Error) -> Failure {
    match error {
        Error::Denied(Denial::Forbidden) => failure!("{NO_RULES}: {FIRST_RULE}; {NAME}"),
        error => error.into(),
    }
}

/// Puts a missing right in place of the general words of a denial. Another failure stays as it is.
pub(crate) fn naming(missing: &MissingRight, failure: Failure) -> Failure {
    let mut words = missing.to_string();
    if missing.client() == ANONYMOUS {
        // The proposed rule would hold for everybody.
        words.insert_str(
            0,
            "this client didn't send an access token: if you have one, pass it with --token-file. Without a token, ",
        );
    }
    Failure { message: failure.message.replacen(&Denial::Forbidden.to_string(), &words, 1), ..failure }
}

/// Names the path and the right of a command line in a denial that has neither. A server names none to a
/// client without rules, and a server of an earlier version never does.
pub(crate) fn of_command(line: &ArgMatches, failure: Failure) -> Failure {
    if line.subcommand_name() == Some("import") && changes::is_expected() {
        return instead_of_read(Right::Write, failure);
    }
    let Some((right, path)) = needs(line) else { return failure };
    if failure.message.contains(&format!("`read` at {path}:")) {
        return instead_of_read(right, failure);
    }
    let rule = format!(
        "the command needs the `{right}` permission at {path}, so ask an operator to run \
         `atomix permit add CLIENT {right} {}`",
        shell_word(&path)
    );
    let unnamed = format!("no rule allows this request: {rule}; {NAME}");
    let message = failure.message.replacen(FIRST_RULE, &rule, 1);
    Failure { message: message.replacen(&Denial::Forbidden.to_string(), &unnamed, 1), ..failure }
}

/// Names the right of the whole command in the denial of its first step. For example, `queue clear` first asks whether
/// the queue exists, so the server names only `read`.
fn instead_of_read(right: Right, failure: Failure) -> Failure {
    const REMEDY: &str = "an operator adds it with `atomix permit add ";
    let Some((cause, rule)) = failure.message.split_once(REMEDY) else { return failure };
    let Some((client, rest)) = rule.split_once(" read ").filter(|_| cause.contains("`read`")) else {
        return failure;
    };
    let cause = cause.replacen("`read`", &format!("`{right}`"), 1);
    let message = format!("{cause}{REMEDY}{client} {right} {rest}");
    Failure { message, ..failure }
}

/// Returns the right that a command line needs, and the path.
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
