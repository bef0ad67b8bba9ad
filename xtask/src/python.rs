//! `cargo xtask python`: checks the repository's Python with ruff and mypy, or runs the package's tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{cargo, pass};
use crate::metadata::target_directory;
use crate::task::{End, Result, root};
use crate::{copy, product};

/// Folders that may contain scripts. The package in `python` has its own settings.
const FOLDERS: [&str; 4] = ["crates", "docs", "tests", "xtask"];

pub(crate) fn run() -> Result<End> {
    let target = target_directory()?;
    let (Some(ruff), Some(mypy)) = (tool("ruff", &target), tool("mypy", &target)) else {
        return Ok(missing("ruff and mypy"));
    };
    let mut files = Vec::from_iter(copy::read_some(root(), &FOLDERS)?.into_keys());
    // Released programs never change, so they can't follow new rules.
    files.retain(|path| path.ends_with(".py") && !path.starts_with("tests/released/"));
    ensure!(!files.is_empty(), "no file ends with .py");
    pass(
        Command::new(ruff)
            .args(["check", "--no-cache", "--line-length=110"])
            .args(&files)
            .current_dir(root()),
    )?;
    if tool("schemathesis", &target).is_none() {
        println!("python: mypy leaves out the hooks of schemathesis, which is not installed");
        files.retain(|path| !path.starts_with("xtask/product/src/schema/"));
    }
    let mut check = Command::new(mypy);
    pass(check.arg("--strict").arg("--cache-dir").arg(target.join("mypy")).args(&files).current_dir(root()))?;
    check_package("lint")
}

/// Returns whether `python3` suits the package, and can make environments.
pub(crate) fn is_installed() -> bool {
    let probe = ["-c", "import ensurepip, sys; sys.exit(sys.version_info < (3, 10))"];
    Command::new("python3").args(probe).output().is_ok_and(|output| output.status.success())
}

/// Runs an action of `python/check`, which installs its own tools.
pub(crate) fn check_package(action: &str) -> Result<End> {
    if !is_installed() {
        return Ok(End::Skipped("needs Python 3.10 or later, with venv".into()));
    }
    let target = target_directory()?;
    let mut check = Command::new(root().join("python/check"));
    if action == "test" {
        let build = ["build", "--quiet", "--locked", "--bin", "atomix", "--bin", "client-adapter"];
        let packages = ["atomix-cli", "atomix-tests", product::PACKAGE];
        pass(cargo(&build).args(packages.map(|name| format!("--package={name}"))))?;
        check.env("ATOMIX", target.join("debug/atomix"));
        check.env("RUST_ADAPTER", target.join("debug/client-adapter"));
    }
    pass(check.arg(action).env("CARGO_TARGET_DIR", target))?;
    Ok(End::Passed)
}

/// Returns a program from the environment that `.ci/run` creates, or else from the `PATH`.
pub fn tool(name: &str, target: &Path) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::iter::once(target.join("python/bin")).chain(std::env::split_paths(&path));
    folders.map(|folder| folder.join(name)).find(|program| program.is_file())
}

/// Returns the end of a task that lacks these programs.
pub fn missing(programs: &str) -> End {
    End::Skipped(format!("needs {programs}: `pip install -r .ci/requirements.txt`"))
}
