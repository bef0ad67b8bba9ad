//! Sets up a server's log, which goes to standard error, and parses its filter.

use std::io::{self, IsTerminal};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, reload};

use super::repetitions::Repetitions;
use crate::output::stderr;
use crate::output::text::excerpt;

/// This module's log target, which operators use in log filters.
const LOG_TARGET: &str = "atomix_cli::logging";

/// Level names from other logging systems, each paired with the closest `tracing` level. Error messages use
/// this table to suggest a correction.
const SYNONYMS: [(&str, &str); 9] = [
    ("all", "trace"),
    ("critical", "error"),
    ("err", "error"),
    ("fatal", "error"),
    ("information", "info"),
    ("none", "off"),
    ("notice", "info"),
    ("verbose", "debug"),
    ("warning", "warn"),
];

/// A handle to this process's log. Dropping it waits briefly for the remaining lines to be written.
#[derive(Debug)]
pub(crate) struct Log {
    filter: reload::Handle<EnvFilter, Registry>,
    /// The filter to use if none is configured.
    default: &'static str,
}

impl Log {
    /// Starts logging with the `wanted` filter.
    ///
    /// An invalid filter doesn't prevent the server from starting. The problem is logged, and the filter's
    /// valid parts are used if they include a global level. Otherwise, `default` is used.
    pub(crate) fn start(wanted: Option<&str>, default: &'static str, is_json: bool) -> Self {
        let (filter, handle) = reload::Layer::new(EnvFilter::new(default));
        let lines = fmt::layer().with_writer(|| stderr::Writer);
        let lines = if is_json {
            lines.json().flatten_event(true).with_span_list(false).boxed()
        } else {
            lines.with_ansi(io::stderr().is_terminal()).boxed()
        };
        // This fails harmlessly if an application that embeds the command line already installed a
        // subscriber.
        let _ =
            tracing_subscriber::registry().with(filter).with(Repetitions::default()).with(lines).try_init();
        stderr::guard_panics();
        let log = Log { filter: handle, default };
        match log.parse(wanted) {
            Ok(filter) => log.set(filter),
            Err(problem) => {
                let rest = without_mistakes(wanted.unwrap_or_default());
                let used = rest.as_ref().map_or(default.into(), ToString::to_string);
                tracing::warn!(target: LOG_TARGET, "{problem}; using the filter `{used}` instead");
                if let Some(rest) = rest {
                    log.set(rest);
                }
            }
        }
        log
    }

    /// Parses `wanted`, or returns the default filter if it is missing or empty.
    pub(crate) fn parse(&self, wanted: Option<&str>) -> Result<EnvFilter, String> {
        Ok(parse(wanted.unwrap_or_default())?.unwrap_or_else(|| EnvFilter::new(self.default)))
    }

    pub(crate) fn set(&self, filter: EnvFilter) {
        // This only fails if the application installed its own subscriber.
        let _ = self.filter.reload(filter);
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        stderr::flush();
    }
}

/// Parses a log filter. Returns `None` for an empty string, and an error with advice for an invalid filter.
///
/// If the filter has no global level, `warn` is added so that warnings and errors from all crates still
/// appear.
pub(crate) fn parse(text: &str) -> Result<Option<EnvFilter>, String> {
    let wrong = |why: &str| {
        format!(
            "`{}` is not a valid log filter ({why}): use error, warn, info, debug or trace, or a list such as \
             info,atomix_server=debug",
            excerpt(text)
        )
    };
    let mut parts = parts(text);
    if parts.is_empty() {
        return Ok(None);
    }
    let has_level = parts.iter().any(|part| is_level(part));
    // An unknown word on its own is normally a mistyped log level. If the filter has other parts too, the
    // word may be the name of an application's crate.
    let may_be_crate = |part: &str| has_level || (parts.len() > 1 && !is_like_a_level(part));
    if let Some(mistake) = parts.iter().find_map(|part| mistake(part, may_be_crate(part))) {
        return Err(wrong(&mistake));
    }
    if !has_level {
        parts.insert(0, "warn");
    }
    EnvFilter::try_new(parts.join(",")).map(Some).map_err(|error| wrong(&error.to_string()))
}

fn parts(text: &str) -> Vec<&str> {
    // Strip quotes, because Docker's env files keep them as part of the value.
    let list = text.trim_matches(|c: char| c.is_whitespace() || "\"'\u{feff}".contains(c));
    list.split(',').map(str::trim).filter(|part| !part.is_empty()).collect()
}

/// Builds a filter from the valid parts of an invalid one. Returns `None` unless they include a global level.
fn without_mistakes(text: &str) -> Option<EnvFilter> {
    let mut parts = parts(text);
    parts.retain(|part| mistake(part, true).is_none());
    parts.iter().find(|part| is_level(part))?;
    EnvFilter::try_new(parts.join(",")).ok()
}

fn is_level(word: &str) -> bool {
    word.parse::<LevelFilter>().is_ok()
}

fn is_like_a_level(word: &str) -> bool {
    const MAX_TYPOS: usize = 2;
    let levels = ["error", "warn", "info", "debug", "trace"];
    levels.iter().any(|level| strsim::damerau_levenshtein(level, &word.to_lowercase()) <= MAX_TYPOS)
}

/// Explains why one part of a filter looks like a mistake, or returns `None` if it looks valid. `EnvFilter`
/// can't detect these mistakes, because it treats any unknown word as a crate name.
fn mistake(part: &str, may_be_crate: bool) -> Option<String> {
    // Leave the syntax for spans and fields to `EnvFilter`.
    if part.contains(['[', ']', '{', '}']) || is_level(part) {
        return None;
    }
    let (target, level) = part.split_once('=').map_or((part, None), |(target, level)| (target, Some(level)));
    let word = level.unwrap_or(target);
    let meant = SYNONYMS.iter().find(|(synonym, _)| synonym.eq_ignore_ascii_case(word));
    let is_name = target.chars().all(|c| c.is_alphanumeric() || "_:".contains(c));
    let is_crate =
        is_name && (may_be_crate || target == "atomix" || target.contains('_') || target.contains("::"));
    let (target, word) = (excerpt(target), excerpt(word));
    if let Some((_, meant)) = meant {
        Some(format!("the level is called `{meant}`, not `{word}`"))
    } else if target.starts_with("atomix-") {
        Some(format!("write that crate's name as `{}`", target.replace('-', "_")))
    } else if level.is_none() && !is_crate {
        Some(format!("`{word}` is not a log level"))
    } else {
        let is_for_all = ["*", "default", "level", "log", "root"].contains(&&*target.to_lowercase());
        let is_log_crate = may_be_crate && target == "log";
        (is_for_all && !is_log_crate).then(|| format!("`{target}` is not the name of a crate"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_read_as_people_write_it() {
        for (written, meant) in [
            ("WARN", "warn"),
            ("off", "off"),
            (" debug\r", "debug"),
            ("\"debug\"", "debug"),
            ("info, atomix_server=debug,", "info,atomix_server=debug"),
            ("info,hyper", "info,hyper"),
            ("debug,log=warn", "debug,log=warn"),
            ("atomix", "warn,atomix"),
            ("ledger,atomix=debug", "warn,ledger,atomix=debug"),
            ("atomix_server=debug", "warn,atomix_server=debug"),
            ("off,atomix::command=trace", "off,atomix::command=trace"),
            ("info,[command{session=7}]=trace", "info,[command{session=7}]=trace"),
        ] {
            assert_eq!(parse(written).unwrap().unwrap().to_string(), EnvFilter::new(meant).to_string());
        }
        for empty in ["", " ", "''", ","] {
            assert!(parse(empty).unwrap().is_none(), "{empty}");
        }
    }

    #[test]
    fn the_general_level_of_a_wrong_filter_counts() {
        assert_eq!(without_mistakes("debug,atomix-server=trace").unwrap().to_string(), "debug");
        assert!(without_mistakes("warning,atomix_server=debug").is_none());
    }

    #[test]
    fn a_mistyped_level_is_no_filter() {
        for (written, cause) in [
            ("Warning", "the level is called `warn`"),
            ("warning,atomix_server=debug", "the level is called `warn`"),
            ("info,atomix_server=verbose", "the level is called `debug`"),
            ("inof", "`inof` is not a log level"),
            ("inof,atomix_server=debug", "`inof` is not a log level"),
            ("info;debug", "is not a log level"),
            ("debug2", "is not a log level"),
            ("level=debug", "`level` is not the name of a crate"),
            ("info,atomix-server=debug", "`atomix_server`"),
            ("atomix=loud", "use error, warn"),
        ] {
            assert!(parse(written).is_err_and(|problem| problem.contains(cause)), "{written}");
        }
    }
}
