//! Merges a server's settings from several *layers*. In increasing order of precedence, these are the
//! defaults, a TOML file, environment variables and command-line flags.
//!
//! [`Flags`] is the only definition of the settings. Each layer produces strings, which are converted into
//! flags so that the same parser handles all of them.

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::iter;
use std::path::PathBuf;
use std::sync::LazyLock;

use atomix::Limit;
use atomix::host::files::{SECRET_AS_PATH, looks_like_secret};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use super::check::{self, ValidSettings};
use super::file;
use super::flags::Flags;
use super::sources::{from_environment, variable};
use crate::ServiceError;
use crate::error::{Result, invalid};

static FLAGS: LazyLock<Command> =
    LazyLock::new(|| Flags::augment_args(Command::new("serve").no_binary_name(true)));

/// The definition of one server setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting(&'static Arg);

impl Setting {
    /// Returns all settings. Hidden flags are excluded, because they are only meant for tests.
    pub fn all() -> impl Iterator<Item = Setting> {
        FLAGS.get_arguments().filter(|flag| !flag.is_hide_set()).map(Setting)
    }

    /// Returns the setting's name, which is both its key in the configuration file and its command-line flag.
    pub fn name(self) -> &'static str {
        self.0.get_long().unwrap_or_default()
    }

    /// Returns the placeholder for the setting's value, such as `DURATION`.
    pub fn unit(self) -> &'static str {
        self.0.get_value_names().and_then(<[_]>::first).map_or("", |unit| unit.as_str())
    }

    pub(super) fn is_list(self) -> bool {
        matches!(self.0.get_action(), ArgAction::Append)
    }

    pub(super) fn is_path(self) -> bool {
        ["FILE", "DIRECTORY"].contains(&self.unit())
    }

    /// Returns the setting's description and its default value.
    pub fn help(self) -> (String, String) {
        let help = self.0.get_help().map(ToString::to_string).unwrap_or_default();
        let default = self.0.get_default_values().first().and_then(|default| default.to_str()).unwrap_or("-");
        let (meaning, default) = help.split_once(" [default: ").unwrap_or((&help, default));
        (meaning.into(), default.trim_end_matches(']').into())
    }
}

/// The value of a setting in one layer.
#[derive(Debug)]
pub(super) struct LayerValue {
    pub(super) setting: Setting,
    pub(super) texts: Vec<OsString>,
    /// Where the value came from, for error messages: a file and line, a variable or a flag.
    pub(super) source: String,
}

impl LayerValue {
    fn as_flags(&self) -> impl Iterator<Item = OsString> {
        let flag = OsString::from(format!("--{}", self.setting.name()));
        let has_value = self.setting.0.get_action().takes_values();
        self.texts
            .iter()
            .map(move |text| if has_value { [&*flag, text].join(OsStr::new("=")) } else { flag.clone() })
    }

    fn check(&self) -> Result {
        if self.setting.unit() == "FILE" && self.texts.iter().any(|text| looks_like_secret(text.as_ref())) {
            return Err(invalid!("{}: `{}` {SECRET_AS_PATH}", self.source, self.setting.name()));
        }
        let Err(error) = FLAGS.clone().try_get_matches_from(self.as_flags()) else { return Ok(()) };
        let choices = self.setting.0.get_possible_values();
        let shown = choices.iter().filter(|choice| !choice.is_hide_set());
        let choices = Vec::from_iter(shown.map(|choice| choice.get_name()));
        let problem = match error.source() {
            _ if !choices.is_empty() => format!("write one of {}", choices.join(", ")),
            Some(cause) => cause.to_string(),
            None => format!("write a {}, or remove the setting", self.setting.unit()),
        };
        Err(invalid!("{}: `{}`: {problem}", self.source, self.setting.name()))
    }
}

/// The unparsed values of the settings that were specified, by name.
pub type Values = BTreeMap<&'static str, Vec<OsString>>;

/// Specifies where to read a server's settings from. Environment variables are always read as well.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The configuration file. If this is `None`, the file named by `ATOMIX_CONFIG` is used.
    pub file: Option<PathBuf>,
    /// The arguments of the `atomix` command, or `None` for an embedded server.
    pub line: Option<ArgMatches>,
    /// The reason why this program can't serve the etcd API, or `None` if it can.
    pub lacks_etcd: Option<&'static str>,
}

impl Origin {
    /// Reads the settings from all sources and validates them.
    pub fn load(&self) -> Result<ValidSettings> {
        Layers::read(self.clone())?.check()
    }
}

/// The settings that were specified in the configuration file, the environment and the flags, merged by name.
#[derive(Debug, Default)]
pub struct Layers {
    pub(super) origin: Origin,
    pub(super) given: BTreeMap<&'static str, LayerValue>,
}

impl Layers {
    /// Reads the configuration file, the environment and the flags, and validates each value individually.
    pub fn read(mut origin: Origin) -> Result<Self> {
        origin.file = origin.file.or_else(|| from_environment("config").map(PathBuf::from));
        if origin.file.as_deref().is_some_and(looks_like_secret) {
            return Err(invalid!("`config` {SECRET_AS_PATH}"));
        }
        let in_file = origin.file.as_deref().map(file::read).transpose()?.unwrap_or_default();
        let line = origin.line.clone();
        // The server's flags are in the matches of the innermost subcommand.
        let flags = iter::successors(line.as_ref(), |outer| Some(outer.subcommand()?.1)).last();
        let mut layers = Layers { origin, ..Layers::default() };
        layers.add(in_file)?;
        // `ATOMIX_TOKEN` takes precedence over a `token-file` in the configuration file.
        if from_environment("token").is_some() {
            layers.given.remove("token-file");
        }
        let in_environment = |setting: Setting| {
            let texts = vec![from_environment(setting.name())?];
            Some(LayerValue { setting, texts, source: variable(setting.name()) })
        };
        layers.add(Setting::all().filter_map(in_environment).collect())?;
        let in_flags = |setting: Setting| {
            let flags = flags?;
            let id = setting.0.get_id().as_str();
            let is_typed = flags.value_source(id) == Some(ValueSource::CommandLine);
            let texts = flags.get_raw(id).filter(|_| is_typed)?.map(Into::into).collect();
            Some(LayerValue { setting, texts, source: format!("--{}", setting.name()) })
        };
        layers.add(FLAGS.get_arguments().map(Setting).filter_map(in_flags).collect())?;
        Ok(layers)
    }

    /// Returns the source and the value of a setting, or `None` if the setting wasn't specified.
    pub fn find(&self, name: &str) -> Option<(&str, String)> {
        let given = self.given.get(name)?;
        Some((&given.source, given.texts.join(OsStr::new(",")).to_string_lossy().into_owned()))
    }

    /// Adds a layer that overrides the previous ones.
    ///
    /// `seeds`, `bootstrap` and `join` are alternatives, so setting one of them also discards the conflicting
    /// settings of the previous layers. The same goes for `tls-ca-key` and `tls-cert`.
    fn add(&mut self, layer: Vec<LayerValue>) -> Result {
        for given in &layer {
            given.check()?;
            match given.setting.name() {
                "join" => self.forget(&[&["bootstrap", "seeds"], &check::FOR_SEEDS]),
                "bootstrap" => self.forget(&[&check::FOR_JOINING, &["seeds"], &check::FOR_SEEDS]),
                "seeds" => self.forget(&[&["bootstrap", "join", "as"]]),
                "tls-ca-key" => self.forget(&[&["tls-cert", "tls-key"]]),
                "tls-cert" => self.forget(&[&["tls-ca-key"]]),
                _ => {}
            }
        }
        self.given.extend(layer.into_iter().map(|given| (given.setting.name(), given)));
        Ok(())
    }

    fn forget(&mut self, groups: &[&[&str]]) {
        self.given.retain(|name, _| !groups.iter().any(|group| group.contains(name)));
    }

    pub(super) fn parse(&self) -> Result<Flags> {
        let usage = |error| invalid!("{error}");
        let flags = self.given.values().flat_map(LayerValue::as_flags);
        let matches = FLAGS.clone().try_get_matches_from(flags).map_err(usage)?;
        let limits = Limit::ALL.iter().filter_map(|limit| Some((*limit, *matches.get_one(limit.name())?)));
        Ok(Flags { limits: limits.collect(), ..Flags::from_arg_matches(&matches).map_err(usage)? })
    }

    /// Creates an error about the named settings, whose message starts with where those settings came from.
    ///
    /// If none of them was specified, the message starts with the path of the configuration file, if there is
    /// one.
    pub fn refuse(&self, names: &[&str], problem: &str) -> ServiceError {
        let sources = Vec::from_iter(names.iter().filter_map(|name| Some(&*self.given.get(name)?.source)));
        match (&sources[..], &self.origin.file) {
            ([], None) => invalid!("{problem}"),
            ([], Some(file)) => invalid!("{}: {problem}", file.display()),
            _ => invalid!("{}: {problem}", sources.join(" and ")),
        }
    }
}
