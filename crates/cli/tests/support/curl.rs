//! Calls the HTTP API with curl, as a user would.

use std::path::Path;

use atomix_cli::cluster::until;

use crate::support::process::{Process, spawn};
use crate::support::run::{WAIT, program};
use crate::support::shell::Shell;

impl Shell {
    /// Starts curl with the words of a line. Its last line of output is the status, or 000.
    pub(crate) fn start_curl(&self, line: &str) -> Process {
        let mut command =
            program(Path::new("curl"), &["-q", "-sSN", "--noproxy", "*", "-w", "\n%{http_code}"]);
        command.args(line.split_whitespace()).current_dir(self.path(""));
        spawn(command)
    }

    /// Returns the status and the body. Without a response, the status is 0, and the text is curl's message.
    pub(crate) async fn curl(&self, line: &str) -> (u16, String) {
        let ended = self.start_curl(line).ended().await;
        let (body, status) = ended.out.trim_end().rsplit_once('\n').expect("a status");
        (status.parse().expect("a status"), format!("{}{}", body.trim_end(), ended.err))
    }

    /// Repeats a request until it has this status, and returns its body.
    pub(crate) async fn curl_until(&self, line: &str, status: u16) -> String {
        let mut last = (0, String::new());
        let ask = async || {
            last = self.curl(line).await;
            (last.0 == status).then_some(())
        };
        assert!(until(line, WAIT, ask).await.is_ok(), "{line} lacks {status}: {last:?}");
        last.1
    }
}
