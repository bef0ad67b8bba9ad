//! Loads the settings for `atomix serve`, and implements `atomix config check`.

use std::ffi::OsStr;
use std::path::Path;

use atomix::host::System;
use atomix::{Host, Limit};
use atomix_service::internal::data_dir::{self, DataDirectory};
use atomix_service::internal::sources::variable;
use atomix_service::internal::variables::{self, Reader};
use atomix_service::internal::{Layers, Origin, Setting, ValidSettings};
use clap::ArgMatches;
use serde_json::json;

use crate::args::{Config, Serve};
use crate::exit::{Result, note, print_report};
use crate::output::table::Table;
use crate::output::warnings::{tell, warn_of_variables};
use crate::server::{logging, systemd};

/// Reads and checks the settings of `atomix serve`.
pub(crate) fn load(args: &Serve, line: &ArgMatches) -> Result<ValidSettings> {
    let checked = read_with_warnings(args.config.as_deref(), line)?.check()?;
    tell(checked.warnings.clone());
    Ok(checked)
}

/// Checks the `--data-dir` flag of a command that doesn't read the settings of a server.
pub(crate) fn check_data_dir_flag(path: &Path) -> Result {
    let warning = DataDirectory::from_flag(path).check_shell_syntax()?;
    tell(Vec::from_iter(warning));
    Ok(())
}

/// Reads the settings and warns about environment variables that have no effect. The warnings come before
/// validation, because such a variable may be the reason that validation fails.
fn read_with_warnings(file: Option<&Path>, line: &ArgMatches) -> Result<Layers> {
    warn_of_variables(Reader::Server);
    let lacks_etcd = (!cfg!(feature = "etcd")).then_some(crate::etcd::ABSENT);
    let layers = Layers::read(Origin { file: file.map(Into::into), line: Some(line.clone()), lacks_etcd })?;
    let mut warnings = variables::void(&layers);
    // Warn about `RUST_LOG` only if no subscriber is installed. An application that embeds the command line
    // may have its own subscriber, which could read that variable.
    let has_rust_log = std::env::var_os("RUST_LOG").is_some_and(|value| !value.is_empty());
    if has_rust_log && layers.find("log").is_none() && !tracing::dispatcher::has_been_set() {
        warnings.push("RUST_LOG has no effect: did you mean ATOMIX_LOG?".into());
    }
    tell(warnings);
    Ok(layers)
}

/// Runs `atomix config check`.
pub(crate) fn run(Config::Check { file, json, serve }: &Config, line: &ArgMatches) -> Result {
    let layers = read_with_warnings(file.as_deref().or(serve.config.as_deref()), line)?;
    let checked = layers.check()?;
    if let Some(Err(problem)) = checked.flags.log.as_deref().map(logging::parse) {
        return Err(layers.refuse(&["log"], &problem).into());
    }
    tell(checked.warnings);
    if !checked.flags.ephemeral_disk {
        tell(Vec::from_iter(data_dir::memory_warning(&checked.data_dir)));
    }
    if checked.is_open {
        note(
            "warning: without TLS, any process that can connect to this server can read, change and delete \
             all data",
        );
    }
    if let Some(warning) =
        System.memory_limit_bytes().and_then(|max| memory_warning(&checked.flags.limits, max))
    {
        note(&warning);
    }
    let mut table = Table::new(["setting", "source", "value"]);
    let mut settings = Vec::new();
    for setting in Setting::all() {
        let (source, value) = layers.find(setting.name()).unwrap_or_else(|| ("default", setting.help().1));
        table.row([setting.name(), source, &value]);
        let value = Some(value).filter(|value| source != "default" || value != "-");
        settings.push(json!({ "setting": setting.name(), "source": source, "value": value }));
    }
    print_report(*json, json!({ "settings": settings }), table.to_string());
    Ok(())
}

/// Returns a warning if the quotas don't fit within `max`, the memory limit of this process.
fn memory_warning(limits: &[(Limit, u64)], max: u64) -> Option<String> {
    let quota = |wanted| limits.iter().find(|(limit, _)| *limit == wanted).map(|(_, bytes)| *bytes);
    let [memory, bytes] =
        [Limit::StateMemory, Limit::StateBytes].map(|it| quota(it).filter(|it| *it != u64::MAX));
    let (problem, remedy) = atomix::doctor::memory_shortage(max, memory, bytes, None)?;
    Some(format!("warning: on this machine, {problem}: {remedy}"))
}

/// Returns a command whose environment contains no access token and no server settings, except for the log
/// filter. Those variables are meant for the user's own cluster, not for one that the demo or a test starts.
pub(crate) fn unconfigured(program: impl AsRef<OsStr>) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(program);
    for name in Setting::all().map(Setting::name).filter(|name| *name != "log").chain(["config", "token"]) {
        command.env_remove(variable(name));
    }
    command.env_remove(systemd::SOCKET);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_above_a_third_of_the_memory_limit_gets_a_warning() {
        let warning = |quota: u64| memory_warning(&[(Limit::StateMemory, quota << 20)], 768 << 20);
        assert_eq!(warning(256), None);
        assert!(warning(512).is_some_and(|warning| warning.contains("`max-state-memory` to 256MiB")));
    }

    #[test]
    fn each_variable_of_a_flag_is_known() {
        let mut commands = vec![crate::args::command_line()];
        while let Some(command) = commands.pop() {
            for name in command.get_arguments().filter_map(clap::Arg::get_env) {
                let said = variables::warning(Reader::Server, &name.to_string_lossy(), "set", &|_| false);
                assert_eq!(said, None, "add it to CLIENT_VARIABLES");
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
