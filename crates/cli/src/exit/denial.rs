//! Messages that name the right which a refused client lacks.

use atomix::{Denial, Error, MissingRight, NotDone, ResourceError};

use super::{Failure, failure};

/// Converts the error of a request that needs the right `manage` at `/`.
pub(crate) fn of_manager(error: Error) -> Failure {
    match error {
        Error::Denied(Denial::Forbidden) | Error::Resource(ResourceError::NotDone(NotDone::Forbidden)) => {
            failure!(
                "no rule allows this to this client, which lacks the right `manage` at /: use the certificate or token of a \
             manager, or have one run `atomix permit add CLIENT manage /`"
            )
        }
        error => error.into(),
    }
}

/// Converts the error of a request for which any rule is enough: connecting, or reading the status.
pub(crate) fn of_any_client(error: Error) -> Failure {
    match error {
        Error::Denied(Denial::Forbidden) => failure!(
            "no rule allows anything to this client, whose name is in the server's log: an operator adds its first \
             rule with `atomix permit add CLIENT RIGHTS PREFIX`"
        ),
        error => error.into(),
    }
}

/// Puts a missing right in place of the general words of a denial. Another failure stays as it is.
pub(crate) fn naming(missing: &MissingRight, failure: Failure) -> Failure {
    let message = failure.message.replacen(&Denial::Forbidden.to_string(), &missing.to_string(), 1);
    Failure { message, ..failure }
}
