//! Reads and validates a server's settings from a configuration file, environment variables and flags.

pub(crate) mod check;
pub mod data_dir;
mod file;
pub(crate) mod flags;
pub(crate) mod layers;
pub(crate) mod security;
pub mod sources;
pub mod values;
pub mod variables;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use self::check::ValidSettings;
use self::layers::{Layers, Origin};
use self::variables::Reader;
use crate::ServiceError;

/// The validated settings of an embedded server.
///
/// The settings have the same names and meanings as those of `atomix serve`, and are listed in
/// `docs/reference/settings.md`. You can validate them ahead of time with `atomix config check`. At a
/// minimum, a server needs `listen`, `data-dir` and `seeds`, and on a network address also `tls-ca-key`.
///
/// Some settings only apply to the `atomix` command:
///
/// - `log` and `log-format` have no effect, because your application configures its own logging.
/// - The settings for the etcd gateway are rejected.
#[derive(Debug)]
pub struct Settings(pub(crate) Box<ValidSettings>);

impl Settings {
    /// Reads the settings from environment variables such as `ATOMIX_SEEDS`, and from the TOML file that
    /// `ATOMIX_CONFIG` points to, if it is set.
    ///
    /// Environment variables override the file.
    ///
    /// If a variable looks like a setting but has no effect, this function logs a warning. The warning goes
    /// to standard error if no `tracing` subscriber is listening for it.
    ///
    /// # Errors
    /// Fails if a setting is missing, is malformed, or conflicts with another setting.
    pub fn from_env() -> Result<Self, ServiceError> {
        Self::read(None)
    }

    /// Reads the settings from the TOML file at `path` and from environment variables.
    ///
    /// Environment variables override the file.
    ///
    /// # Errors
    /// Fails if the file can't be read, and for the same reasons as [`Settings::from_env`].
    pub fn from_file(path: impl Into<PathBuf>) -> Result<Self, ServiceError> {
        Self::read(Some(path.into()))
    }

    /// Returns the value of the `data-dir` setting, which is where you should open a
    /// [custom storage](crate::ServiceBuilder::storage).
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.0.data_dir
    }

    fn read(file: Option<PathBuf>) -> Result<Self, ServiceError> {
        variables::warnings(Reader::Server).into_iter().for_each(warn);
        let lacks_etcd =
            Some("this application doesn't start the etcd API from its settings: remove the setting");
        let layers = Layers::read(Origin { file, line: None, lacks_etcd })?;
        variables::void(&layers).into_iter().for_each(warn);
        warn_of_command_line_settings(&layers);
        let checked = layers.check()?;
        checked.warnings.iter().cloned().for_each(warn);
        Ok(checked.into())
    }
}

/// Warns about settings and variables that only the `atomix` command uses.
fn warn_of_command_line_settings(layers: &Layers) {
    for name in ["log", "log-format"] {
        if let Some((source, _)) = layers.find(name) {
            warn(format!(
                "{source}: `{name}` has no effect, because this application sets up its own logging: \
                 configure its `tracing` subscriber instead"
            ));
        }
    }
    for (name, advice) in [
        ("cluster", "it finds its cluster through ATOMIX_SEEDS and ATOMIX_CLUSTER_NAME"),
        ("label", "call `ReplicaBuilder::label`"),
    ] {
        if sources::from_environment(name).is_some() {
            warn(format!("{} has no effect on an embedded server: {advice}", sources::variable(name)));
        }
    }
}

/// Logs a warning, or prints it to standard error if no subscriber would record it. Users often set
/// `ATOMIX_LOG` precisely because they see no log output, so they would miss a logged warning.
fn warn(warning: String) {
    if tracing::event_enabled!(tracing::Level::WARN) {
        tracing::warn!("{warning}");
    } else {
        _ = writeln!(io::stderr(), "atomix: warning: {warning}");
    }
}

#[doc(hidden)]
impl From<ValidSettings> for Settings {
    fn from(settings: ValidSettings) -> Self {
        Settings(Box::new(settings))
    }
}
