//! Determines whether `--data-dir` refers to an ordinary data directory or to a custom storage backend.

use std::path::Path;

use atomix::Storage;

use crate::exit::Result;

/// A callback that opens an application's custom storage backend at a path.
pub(crate) type Open<'a> = &'a dyn Fn(&Path) -> Result<Box<dyn Storage>>;

/// Which commands use an application's custom storage backend.
#[derive(Clone, Copy)]
pub(crate) enum Storages<'a> {
    /// All commands use ordinary data directories.
    Directories,
    /// Only `serve` uses the custom backend.
    OwnForServers(Open<'a>),
    /// Both `serve` and `restore` use the custom backend.
    Own(Open<'a>),
}

impl Storages<'_> {
    /// Opens the custom storage backend for a server, or returns `None` if the server should use a data
    /// directory.
    pub(crate) fn for_server(self, path: &Path) -> Result<Option<Box<dyn Storage>>> {
        match self {
            Storages::Directories => Ok(None),
            Storages::OwnForServers(open) | Storages::Own(open) => open(path).map(Some),
        }
    }
}
