//! Runs the binary in new user and mount namespaces, so that a test can change the mounts that it sees.

use std::path::Path;

use tokio::process::Command;

use crate::support::run::{executable, program};

/// Returns the binary with arguments. A script prepares its mounts before.
pub(crate) fn after(script: &str, arguments: &[&str]) -> Command {
    let mut command =
        program(Path::new("unshare"), &["-rm", "sh", "-ec", &format!("{script}\nexec \"$0\" \"$@\"")]);
    command.arg(executable()).args(arguments);
    command
}
