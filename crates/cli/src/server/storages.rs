//! The storage that a program's commands find at `--data-dir`.

use std::path::Path;

use atomix::Storage;

use crate::exit::Result;

/// Opens a program's own storage.
pub(crate) type Open<'a> = &'a dyn Fn(&Path) -> Result<Box<dyn Storage>>;

/// Which commands use a program's own storage.
#[derive(Clone, Copy)]
pub(crate) enum Storages<'a> {
    /// None: all use data directories.
    Directories,
    /// Only `serve`.
    OwnForServers(Open<'a>),
    /// `serve` and `restore`.
    Own(Open<'a>),
}

impl Storages<'_> {
    /// Opens the storage of a server. `None` stands for a data directory.
    pub(crate) fn for_server(self, path: &Path) -> Result<Option<Box<dyn Storage>>> {
        match self {
            Storages::Directories => Ok(None),
            Storages::OwnForServers(open) | Storages::Own(open) => open(path).map(Some),
        }
    }
}
