//! Runs command lines as a user types them, in a temporary directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::support::process::{Process, spawn};
use crate::support::run::{Output, command};

pub(crate) struct Shell {
    directory: TempDir,
    variables: BTreeMap<String, String>,
}

impl Shell {
    pub(crate) fn new() -> Self {
        Shell { directory: tempfile::tempdir().expect("a directory"), variables: BTreeMap::new() }
    }

    pub(crate) fn export(&mut self, name: &str, value: &str) {
        self.variables.insert(name.into(), value.into());
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("a file")
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().expect("a parent")).expect("a directory");
        fs::write(self.path(name), content).expect("written");
    }

    /// Starts the binary with the words of a line.
    pub(crate) fn start(&self, line: &str) -> Process {
        self.start_words(&Vec::from_iter(line.split_whitespace()))
    }

    /// Starts the binary with arguments that may contain whitespace.
    pub(crate) fn start_words(&self, words: &[&str]) -> Process {
        let mut command = command(words);
        command.current_dir(&self.directory).envs(&self.variables);
        spawn(command)
    }

    pub(crate) async fn run(&self, line: &str) -> Output {
        self.start(line).ended().await
    }

    /// Returns the standard output of a line that must succeed.
    pub(crate) async fn out(&self, line: &str) -> String {
        let ended = self.run(line).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended.out
    }

    pub(crate) async fn json(&self, line: &str) -> serde_json::Value {
        serde_json::from_str(&self.out(line).await).expect("JSON")
    }

    /// Starts `atomix dev`, and exports what it prints.
    pub(crate) async fn dev(&mut self, options: &str) -> Process {
        let mut dev = self.start(&format!("dev {options}"));
        self.export(
            "ATOMIX_CLUSTER",
            dev.line().await.strip_prefix("export ATOMIX_CLUSTER=").expect("an export"),
        );
        dev
    }
}
