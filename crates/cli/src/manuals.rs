//! `atomix completions` and `atomix man`, which generate their output from the command-line definition.

use std::path::Path;
use std::{fs, io};

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::args::command_line;
use crate::exit::{self, Result, failure};

/// Prints the completion script for `shell`.
pub(crate) fn completions(shell: Shell) {
    // Generate into memory, because the generator panics if a write fails, for example on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut visible_commands(), "atomix", &mut script);
    exit::write(&script);
}

/// Writes a man page for each command into a directory.
pub(crate) fn man_pages(directory: &Path) -> Result {
    let mut atomix = command_line().disable_help_subcommand(true);
    atomix.build();
    let written = fs::create_dir_all(directory).and_then(|()| write_pages(&atomix, directory));
    written.map_err(|error| {
        failure!("can't write to {}: {error}; choose another directory", directory.display())
    })
}

fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let page = Man::new(command.clone()).source(concat!("Atomix ", env!("CARGO_PKG_VERSION")));
    page.generate_to(directory)?;
    let mut visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    visible.try_for_each(|command| write_pages(command, directory))
}

/// Returns the command-line definition without its hidden commands, because the completion generator would
/// otherwise suggest them.
fn visible_commands() -> Command {
    let atomix = command_line();
    let commands = atomix.get_subcommands().filter(|command| !command.is_hide_set());
    Command::new("atomix")
        .version(env!("CARGO_PKG_VERSION"))
        .args(atomix.get_arguments().cloned())
        .subcommands(commands.cloned())
}
