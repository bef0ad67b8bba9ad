//! Detects data directories that probably won't keep a server's data as long as the operator expects.

use std::fs;
use std::io::ErrorKind;
use std::path::{self, Path};

use atomix::host::files::memory_file_system;

use crate::error::{Result, invalid};

const DOUBLE_QUOTES: [char; 4] = ['"', '“', '”', '„'];
const SINGLE_QUOTES: [char; 4] = ['\'', '`', '‘', '’'];

/// A data directory, and how the operator specified it.
#[derive(Clone, Copy, Debug)]
pub struct DataDirectory<'a> {
    pub(crate) path: &'a Path,
    /// The flag, the variable, or the file and line that specified the path.
    pub(crate) source: &'a str,
    /// The configuration file, if there is one. Relative paths in that file start at its directory.
    pub(crate) config_file: Option<&'a Path>,
    /// Whether the operator expects to lose the directory whenever the server stops.
    pub(crate) is_ephemeral: bool,
}

impl<'a> DataDirectory<'a> {
    /// Describes a persistent directory that was specified with `--data-dir`.
    #[must_use]
    pub fn from_flag(path: &'a Path) -> Self {
        DataDirectory { path, source: "--data-dir", config_file: None, is_ephemeral: false }
    }

    /// Checks the path for quotes, `~` and variables, which the operator probably expected a shell to process.
    ///
    /// For example, `docker run --env-file` keeps the quotes in `ATOMIX_DATA_DIR="/volume"`. That makes the
    /// path relative, so the data would be stored in the container instead of on the volume.
    ///
    /// # Errors
    /// Rejects such a path if it holds no data yet. Otherwise, a server may already depend on the path, so this
    /// method returns a warning instead. The same goes for an ephemeral directory, which is empty at every start.
    pub fn check_shell_syntax(self) -> Result<Option<String>> {
        let DataDirectory { path, source, config_file, is_ephemeral } = self;
        // Don't check the part of the path that comes from the configuration file's directory. We found the
        // file there, so that part is correct even if it looks like shell syntax.
        let written = config_file.and_then(|file| path.strip_prefix(file.parent()?).ok()).unwrap_or(path);
        let Some((syntax, remedy)) = shell_syntax(&written.to_string_lossy()) else { return Ok(None) };
        let problem = format!(
            "{source}: `data-dir` contains {syntax}, which Atomix treats as part of the name, so the path is {}",
            shown(path)
        );
        if is_ephemeral {
            Ok(Some(format!("{problem}. If that isn't what you meant, {remedy}")))
        } else if may_hold_data(path) {
            Ok(Some(format!(
                "{problem}. If that isn't what you meant, don't just change the setting, because the server would \
                 start without its data. Stop the server, move this directory to the intended location, and only \
                 then {remedy}. In a container, copy the directory out before you replace the container"
            )))
        } else {
            Err(invalid!(
                "{problem}. To fix this, {remedy}. If you do mean that path, use a symbolic link to it"
            ))
        }
    }
}

/// Returns a warning if the data directory at `path` is, or would be created, on a file system in memory.
#[must_use]
pub fn memory_warning(path: &Path) -> Option<String> {
    let file_system = memory_file_system(path)?;
    Some(format!(
        "the data directory {} is on a {file_system} file system, which is kept in memory, so a reboot erases this \
         server's data, including acknowledged writes. To keep the data, stop the server, move the directory to a \
         persistent disk and update `data-dir`. If the directory is meant to be temporary, read about \
         `ephemeral-disk` in `atomix serve --help`",
        shown(path)
    ))
}

/// Returns a description of the shell syntax in a path, and how to correct it.
///
/// Ordinary names such as `o'brien`, `backup~` and `c$` don't count.
fn shell_syntax(path: &str) -> Option<(&'static str, &'static str)> {
    let path = path.trim();
    let names = || path.split('/');
    let has_quoted_part = names()
        .skip_while(|name| !name.starts_with(SINGLE_QUOTES))
        .any(|name| name.len() > 1 && name.ends_with(SINGLE_QUOTES));
    let has_outer_quote = path.starts_with(SINGLE_QUOTES) || path.ends_with(SINGLE_QUOTES);
    let starts_variable = |c: char| c.is_ascii_alphabetic() || "_{(".contains(c);
    if path.contains(DOUBLE_QUOTES) || has_outer_quote || has_quoted_part {
        Some(("quotes", "remove the quotes"))
    } else if path.starts_with('~') || names().any(|name| name == "~") {
        Some(("an unexpanded `~`", "replace `~` with the full path of the home directory"))
    } else if path.split('$').skip(1).any(|rest| rest.starts_with(starts_variable)) {
        Some(("an unexpanded variable", "replace the variable with its value"))
    } else {
        None
    }
}

/// Returns `false` only if `path` is known to hold no data. A custom storage can use any layout, including a
/// single file, and the user who runs `atomix config check` may not be allowed to read the directory.
pub(super) fn may_hold_data(path: &Path) -> bool {
    let is_clutter = |entry: fs::DirEntry| {
        let name = entry.file_name();
        name == "lost+found" || name.as_encoded_bytes().starts_with(b".")
    };
    match fs::read_dir(path) {
        Ok(mut entries) => !entries.all(|entry| entry.is_ok_and(is_clutter)),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Formats a path for a message, as an absolute path without raw control characters.
fn shown(path: &Path) -> String {
    let path = path::absolute(path).unwrap_or_else(|_| path.into());
    let escaped = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    path.to_string_lossy().chars().map(escaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_syntax_is_distinguished_from_ordinary_names() {
        let quoted =
            ["\"/v\"", "'/v'", " '/v'\r", "\"/v\"/data", "/v/'a b'/c", "/v'", "“/v”", "‘/v’", "`pwd`/v"];
        let homes = ["~", "~/v", "~ada/v", "./~/v", " ~/v"];
        let variables = ["$HOME/v", "/v/${POD}", "/v/$(POD)", "/v/node-$id", "${DATA:-/v}", "/c$/$_X"];
        for (paths, word) in [(&quoted[..], "quotes"), (&homes, "~"), (&variables, "variable")] {
            for path in paths {
                assert!(shell_syntax(path).is_some_and(|(syntax, _)| syntax.contains(word)), "{path}");
            }
        }
        for path in
            ["", "/v", "dätä 1", "/o'brien/v", "/users'/v", "/'90s/v", "/v~", "/v/~old", "/c$/v", "/v/$5"]
        {
            assert_eq!(shell_syntax(path), None, "{path}");
        }
    }
}
