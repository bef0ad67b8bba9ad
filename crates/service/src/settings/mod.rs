//! The settings of a server, from a file and the environment.

pub(crate) mod check;
mod file;
pub(crate) mod flags;
pub(crate) mod layers;
#[cfg(test)]
mod page;
pub mod sources;
pub mod values;
pub mod variables;

use std::path::{Path, PathBuf};

use self::check::ValidSettings;
use self::layers::{Layers, Origin};
use self::variables::Reader;
use crate::ServiceError;

/// The checked settings of a server. They have the names and the meanings of `atomix serve`, which
/// `docs/operations/configuration.md` lists, and `atomix config check` checks them.
///
/// A server needs `listen`, `data-dir` and `seeds`. Two groups belong to the command line: `log` has no effect,
/// because your program has its own log, and those for etcd's API are refused.
#[derive(Debug)]
pub struct Settings(pub(crate) Box<ValidSettings>);

impl Settings {
    /// Reads the TOML file that `ATOMIX_CONFIG` names, if it is set, and then variables such as `ATOMIX_SEEDS`.
    /// The log has a warning for each variable that looks like a setting and has no effect.
    ///
    /// # Errors
    /// If a setting is missing, malformed, or contradicts another one.
    pub fn from_env() -> Result<Self, ServiceError> {
        Self::read(None)
    }

    /// As [`Settings::from_env`], with this file. Variables override it.
    ///
    /// # Errors
    /// As [`Settings::from_env`], and if the file can't be read.
    pub fn from_file(path: impl Into<PathBuf>) -> Result<Self, ServiceError> {
        Self::read(Some(path.into()))
    }

    /// Returns the setting `data-dir`, at which a program opens [its own storage](crate::ServiceBuilder::storage).
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.0.data_dir
    }

    fn read(file: Option<PathBuf>) -> Result<Self, ServiceError> {
        let warn = |warning| tracing::warn!("{warning}");
        variables::warnings(Reader::Server).into_iter().for_each(warn);
        let lacks_etcd = Some("this program does not serve etcd's API from its settings: remove the setting");
        let layers = Layers::read(Origin { file, line: None, lacks_etcd })?;
        variables::void(&layers).into_iter().for_each(warn);
        if let Some((source, _)) = layers.find("log") {
            warn(format!("{source}: `log` has no effect, because this program has its own log"));
        }
        Ok(layers.check()?.into())
    }
}

#[doc(hidden)]
impl From<ValidSettings> for Settings {
    fn from(settings: ValidSettings) -> Self {
        Settings(Box::new(settings))
    }
}
