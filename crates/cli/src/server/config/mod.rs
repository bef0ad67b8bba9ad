//! The settings of a server: defaults, then a TOML file, then the environment, then flags.
//!
//! The flags of [`Settings`] are the only list of settings. Each layer yields texts, and the parser of the
//! flags reads all of them.

mod check;
mod file;
#[cfg(test)]
mod page;
pub(crate) mod variables;

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use atomix::Limit;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::json;

pub(crate) use self::check::{HTTPS, TLS, ValidSettings};
use self::variables::Reader;
use crate::args::sources::{from_environment, variable};
use crate::args::{Config, Serve, Settings};
use crate::exit::{Failure, Result, failure, note, print_report};
use crate::output::table::Table;
use crate::server::logging;

static FLAGS: LazyLock<Command> =
    LazyLock::new(|| Settings::augment_args(Command::new("serve").no_binary_name(true)));

/// A setting of a server.
#[derive(Clone, Copy, Debug)]
struct Setting(&'static Arg);

impl Setting {
    /// Returns all settings. Hidden flags are for tests, and are no settings.
    fn all() -> impl Iterator<Item = Setting> {
        FLAGS.get_arguments().filter(|flag| !flag.is_hide_set()).map(Setting)
    }

    fn name(self) -> &'static str {
        self.0.get_long().unwrap_or_default()
    }

    fn unit(self) -> &'static str {
        self.0.get_value_names().and_then(<[_]>::first).map_or("", |unit| unit.as_str())
    }

    fn is_list(self) -> bool {
        matches!(self.0.get_action(), ArgAction::Append)
    }

    fn is_path(self) -> bool {
        ["FILE", "DIRECTORY"].contains(&self.unit())
    }

    /// Returns the meaning and the default.
    fn help(self) -> (String, String) {
        let help = self.0.get_help().map(ToString::to_string).unwrap_or_default();
        let default = self.0.get_default_values().first().and_then(|default| default.to_str()).unwrap_or("-");
        let (meaning, default) = help.split_once(" [default: ").unwrap_or((&help, default));
        (meaning.into(), default.trim_end_matches(']').into())
    }
}

/// The value of a setting in one layer.
#[derive(Debug)]
struct LayerValue {
    setting: Setting,
    texts: Vec<OsString>,
    /// File and line, variable, or flag.
    source: String,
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
        let Err(error) = FLAGS.clone().try_get_matches_from(self.as_flags()) else { return Ok(()) };
        let choices = self.setting.0.get_possible_values();
        let shown = choices.iter().filter(|choice| !choice.is_hide_set());
        let choices = Vec::from_iter(shown.map(|choice| choice.get_name()));
        let problem = match error.source() {
            _ if !choices.is_empty() => format!("write one of {}", choices.join(", ")),
            Some(cause) => cause.to_string(),
            None => format!("write a {}, or remove the setting", self.setting.unit()),
        };
        Err(failure!(Usage, "{}: `{}`: {problem}", self.source, self.setting.name()))
    }
}

/// The texts of the settings that differ from their defaults, by name.
pub(crate) type Values = BTreeMap<&'static str, Vec<OsString>>;

/// Where settings come from, beside the environment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    file: Option<PathBuf>,
    line: ArgMatches,
}

impl Origin {
    /// Reads and checks the settings again.
    pub(crate) fn load(&self) -> Result<ValidSettings> {
        Layers::read(self.file.as_deref(), &self.line)?.check()
    }
}

/// The settings that differ from their defaults, by name.
#[derive(Debug, Default)]
struct Layers {
    origin: Origin,
    given: BTreeMap<&'static str, LayerValue>,
}

impl Layers {
    fn read(file: Option<&Path>, line: &ArgMatches) -> Result<Self> {
        // The flags belong to the innermost command.
        let flags = iter::successors(Some(line), |outer| Some(outer.subcommand()?.1)).last().unwrap_or(line);
        let file = file.map(Into::into).or_else(|| from_environment("config").map(PathBuf::from));
        let in_file = file.as_deref().map(file::read).transpose()?.unwrap_or_default();
        let mut layers = Layers { origin: Origin { file, line: line.clone() }, ..Layers::default() };
        layers.add(in_file)?;
        if from_environment("token").is_some() {
            layers.given.remove("token-file");
        }
        let in_environment = |setting: Setting| {
            let texts = vec![from_environment(setting.name())?];
            Some(LayerValue { setting, texts, source: variable(setting.name()) })
        };
        layers.add(Setting::all().filter_map(in_environment).collect())?;
        let in_flags = |setting: Setting| {
            let id = setting.0.get_id().as_str();
            let is_typed = flags.value_source(id) == Some(ValueSource::CommandLine);
            let texts = flags.get_raw(id).filter(|_| is_typed)?.map(Into::into).collect();
            Some(LayerValue { setting, texts, source: format!("--{}", setting.name()) })
        };
        layers.add(FLAGS.get_arguments().map(Setting).filter_map(in_flags).collect())?;
        Ok(layers)
    }

    /// Lays settings over the earlier ones. A way into the cluster replaces the other way.
    fn add(&mut self, layer: Vec<LayerValue>) -> Result {
        for given in &layer {
            given.check()?;
            match given.setting.name() {
                "join" => _ = self.given.remove("bootstrap"),
                "bootstrap" => self.given.retain(|name, _| !check::FOR_JOINING.contains(name)),
                _ => {}
            }
        }
        self.given.extend(layer.into_iter().map(|given| (given.setting.name(), given)));
        Ok(())
    }

    fn parse(&self) -> Result<Settings> {
        let usage = |error| failure!(Usage, "{error}");
        let flags = self.given.values().flat_map(LayerValue::as_flags);
        let matches = FLAGS.clone().try_get_matches_from(flags).map_err(usage)?;
        let limits = Limit::ALL.iter().filter_map(|limit| Some((*limit, *matches.get_one(limit.name())?)));
        Ok(Settings { limits: limits.collect(), ..Settings::from_arg_matches(&matches).map_err(usage)? })
    }

    /// Returns a failure that begins with the sources of these settings. If none of them is given, it begins
    /// with the file.
    fn refuse(&self, names: &[&str], problem: &str) -> Failure {
        let sources = Vec::from_iter(names.iter().filter_map(|name| Some(&*self.given.get(name)?.source)));
        match (&sources[..], &self.origin.file) {
            ([], None) => failure!(Usage, "{problem}"),
            ([], Some(file)) => failure!(Usage, "{}: {problem}", file.display()),
            _ => failure!(Usage, "{}: {problem}", sources.join(" and ")),
        }
    }
}

/// Reads and checks the settings of `atomix serve`.
pub(crate) fn load(args: &Serve, line: &ArgMatches) -> Result<ValidSettings> {
    read_with_warnings(args.config.as_deref(), line)?.check()
}

/// Reads the settings, and warns of variables without effect. Such a variable may be the cause of a failure.
fn read_with_warnings(file: Option<&Path>, line: &ArgMatches) -> Result<Layers> {
    variables::warn(Reader::Server);
    Layers::read(file, line).inspect(variables::warn_of_void)
}

/// Runs `atomix config check`.
pub(crate) fn run(Config::Check { file, json, serve }: &Config, line: &ArgMatches) -> Result {
    let layers = read_with_warnings(file.as_deref().or(serve.config.as_deref()), line)?;
    let checked = layers.check()?;
    if let Some(Err(problem)) = checked.settings.log.as_deref().map(logging::parse) {
        return Err(layers.refuse(&["log"], &problem));
    }
    if checked.is_open {
        note(
            "warning: without TLS, every process that reaches this server can read, change and remove everything",
        );
    }
    let mut table = Table::new(["setting", "source", "value"]);
    let mut settings = Vec::new();
    for setting in Setting::all() {
        let value = |given: &LayerValue| given.texts.join(OsStr::new(",")).to_string_lossy().into_owned();
        let (source, value) = match layers.given.get(setting.name()) {
            Some(given) => (&*given.source, value(given)),
            None => ("default", setting.help().1),
        };
        table.row([setting.name(), source, &value]);
        let value = Some(value).filter(|value| source != "default" || value != "-");
        settings.push(json!({ "setting": setting.name(), "source": source, "value": value }));
    }
    print_report(*json, json!({ "settings": settings }), table.to_string());
    Ok(())
}

/// Returns a command that inherits no credentials, and no settings but the log filter. Those belong to the
/// user's own cluster.
pub(crate) fn unconfigured(program: impl AsRef<OsStr>) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(program);
    for name in Setting::all().map(Setting::name).filter(|name| *name != "log").chain(["config", "token"]) {
        command.env_remove(variable(name));
    }
    command
}
