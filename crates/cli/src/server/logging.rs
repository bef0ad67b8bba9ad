//! The log of a server, which goes to standard error.

use std::io::{self, IsTerminal};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use crate::output::stderr;

/// The name of this module in the log, by which operators filter.
const LOG_TARGET: &str = "atomix_cli::logging";

/// The log of this process. Dropping it waits a moment for the last lines.
#[derive(Debug)]
pub(crate) struct Log {
    filter: reload::Handle<EnvFilter, Registry>,
    /// The filter if none is set.
    default: &'static str,
}

impl Log {
    /// Starts the log. A wrong filter keeps no server from starting: the log reports it, and uses the
    /// default.
    pub(crate) fn start(wanted: Option<&str>, default: &'static str) -> Self {
        let (filter, handle) = reload::Layer::new(EnvFilter::new(default));
        let lines = fmt::layer().with_writer(|| stderr::Writer).with_ansi(io::stderr().is_terminal());
        // A program that embeds the command line may have its own log.
        let _ = tracing_subscriber::registry().with(filter).with(lines).try_init();
        stderr::guard_panics();
        let log = Log { filter: handle, default };
        match log.parse(wanted) {
            Ok(filter) => log.set(filter),
            Err(problem) => tracing::warn!(target: LOG_TARGET, "{problem}; the log uses `{default}`"),
        }
        log
    }

    /// Returns the wanted filter, or the default.
    pub(crate) fn parse(&self, wanted: Option<&str>) -> Result<EnvFilter, String> {
        parse(wanted.unwrap_or(self.default))
    }

    pub(crate) fn set(&self, filter: EnvFilter) {
        // Fails only if the program has its own log.
        let _ = self.filter.reload(filter);
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        stderr::flush();
    }
}

/// Reads a filter, or returns the problem with its remedy.
pub(crate) fn parse(text: &str) -> Result<EnvFilter, String> {
    let wrong = |why| {
        format!(
            "`{text}` is no log filter, {why}: write error, warn, info, debug or trace, or a list such as info,atomix_server=debug"
        )
    };
    // A word that is no level would count as the name of a crate, and silence everything else.
    let is_word = text.chars().all(char::is_alphabetic) && text != "atomix";
    if text.is_empty() || (is_word && text.parse::<LevelFilter>().is_err()) {
        return Err(wrong("it names no level".into()));
    }
    EnvFilter::try_new(text).map_err(|error| wrong(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_level_is_no_filter() {
        for good in ["debug", "WARN", "off", "atomix", "atomix_server", "info,atomix_server=debug"] {
            assert!(parse(good).is_ok(), "{good}");
        }
        for bad in ["", "warning", "atomix=loud"] {
            assert!(parse(bad).is_err_and(|problem| problem.contains("write error, warn")), "{bad}");
        }
    }
}
