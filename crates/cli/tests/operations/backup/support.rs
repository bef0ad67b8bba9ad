//! A fixture with a server that stores one value, and helpers for running shell scripts against it.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use atomix_cli::cluster::free_addresses;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::support::run::{Output, ended, executable, program};

pub(super) struct Workspace {
    pub(super) server: Child,
    pub(super) address: String,
    directory: TempDir,
}

impl Workspace {
    /// Starts a server in `data`, and writes its backup to `good`.
    pub(super) async fn new() -> Workspace {
        let directory = tempfile::tempdir().expect("a directory");
        let address = free_addresses(1).expect("a port").remove(0);
        let place =
            Workspace { server: super::serve(&address, &directory.path().join("data")), address, directory };
        place.out("atomix map put /m key value --timeout 50s && atomix backup good").await;
        place
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns a shell in the directory, which finds `atomix` and the server.
    pub(super) fn shell(&self, script: &str) -> Command {
        let binaries = executable().with_file_name("");
        let path = format!("{}:{}", binaries.display(), std::env::var("PATH").expect("a PATH"));
        let mut shell = program(Path::new("bash"), &["-o", "pipefail", "-c", script]);
        shell.current_dir(&self.directory).env("PATH", path).env("ATOMIX_CLUSTER", &self.address);
        shell
    }

    pub(super) async fn run(&self, script: &str) -> Output {
        ended(self.shell(script).spawn().expect("a shell")).await
    }

    /// Returns the standard output of a script that must succeed.
    pub(super) async fn out(&self, script: &str) -> String {
        let ended = self.run(script).await;
        assert_eq!(ended.code, Some(0), "{script}: {ended:?}");
        ended.out
    }

    /// Starts `atomix` with a standard input that stays open.
    pub(super) fn start(&self, arguments: &str) -> Child {
        self.shell(&format!("exec atomix {arguments}")).stdin(Stdio::piped()).spawn().expect("a shell")
    }

    /// Checks that a server starts in a directory, and has the value.
    pub(super) async fn check_restored(&self, directory: &str) {
        let address = free_addresses(1).expect("a port").remove(0);
        let _server = super::serve(&address, &self.path(directory));
        let value = self.out(&format!("atomix map get /m key --cluster {address} --timeout 50s")).await;
        assert_eq!(value.trim(), "value");
    }
}
