//! `cargo xtask licenses`: checks the licenses of all dependencies with `cargo-deny`. The rules are in
//! `deny.toml`.

use crate::command::{cargo, pass, words};
use crate::task::{End, Result};

pub(crate) fn run() -> Result<End> {
    if !cargo(&["deny", "--version"]).output()?.status.success() {
        return Ok(End::Skipped("needs cargo-deny: `cargo install --locked cargo-deny`".into()));
    }
    // An exception that no dependency needs anymore is an error, so that someone removes it.
    pass(&mut cargo(&words(
        "deny --workspace --locked check licenses --deny license-exception-not-encountered",
    )))?;
    Ok(End::Passed)
}
