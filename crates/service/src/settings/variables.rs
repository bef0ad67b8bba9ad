//! Warnings about environment variables that look like settings but have no effect.
//!
//! Such variables aren't errors, because Kubernetes and scripts also set variables with the `ATOMIX` prefix.
//! A warning never includes the variable's value, which could be a secret.

use std::collections::BTreeMap;

use atomix::resource::text::shortened;

use super::layers::{Layers, Setting};
use super::sources::{from_environment, variable};

const PREFIX: &str = "ATOMIX";
/// The maximum number of characters of a variable's name to include in a warning.
const MAX_SHOWN: usize = 100;
/// The maximum number of warnings that `warnings` returns.
const WARNINGS: usize = 20;

/// The variables that clients read, without the `ATOMIX_` prefix.
const CLIENT_VARIABLES: [&str; 9] = [
    "CLUSTER",
    "CLUSTER_NAME",
    "LABEL",
    "TLS_CA",
    "TLS_CA_KEY",
    "TLS_CERT",
    "TLS_KEY",
    "TOKEN",
    "TOKEN_FILE",
];
/// The variables that `atomix` commands set for their child processes, plus `URL` for HTTP callers. We don't
/// warn about these, because a child process that inherits them may itself start a server or a client.
const OTHERS: [&str; 23] = [
    "ELECTION_PATH",
    "EPOCH",
    "GROUP_PATH",
    "LOCK_PATH",
    "LOCK_TOKEN",
    "MEMBER_ID",
    "SEMAPHORE_PATH",
    "SHARD",
    "SHARDS_PATH",
    "SHARD_COUNT",
    "SHARD_TOKEN",
    "STEP_KEY",
    "TASK",
    "TASK_ATTEMPT",
    "TASK_GROUP",
    "TASK_HEADERS",
    "TASK_ID",
    "TASK_KEY",
    "TASK_PROGRESS",
    "TASK_REPORT",
    "TASK_TICK",
    "TASK_TOKEN",
    "URL",
];
/// Names that other products use, each paired with the Atomix variable that the user probably meant.
const SYNONYMS: [(&str, &str); 13] = [
    ("ADDRESS", "LISTEN"),
    ("BIND", "LISTEN"),
    ("PORT", "LISTEN"),
    ("INITIAL_CLUSTER", "SEEDS"),
    ("PEERS", "SEEDS"),
    ("ENDPOINTS", "CLUSTER"),
    ("SERVERS", "CLUSTER"),
    ("CA_FILE", "TLS_CA"),
    ("CERT_FILE", "TLS_CERT"),
    ("KEY_FILE", "TLS_KEY"),
    ("DEBUG", "LOG"),
    ("QUOTA", "MAX_STATE_MEMORY"),
    ("QUOTA_BACKEND_BYTES", "MAX_STATE_MEMORY"),
];
/// Client options that users may expect to be variables, each paired with the flag to use instead.
const ONLY_FLAGS: [(&str, &str); 2] = [("TIMEOUT", "--timeout"), ("SESSION_TIMEOUT", "--session-timeout")];

/// The type of program that reads the environment, which determines the variables that have an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// `atomix serve`, `atomix config check`, or an application with an embedded server.
    Server,
    /// `atomix dev`, which ignores all server settings except the log filter.
    Dev,
    /// A client. Only likely mistakes cause a warning, because scripts run clients frequently.
    Client,
}

/// Returns warnings about the variables in this process's environment that look like settings but have no
/// effect.
pub fn warnings(reader: Reader) -> Vec<String> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let all = BTreeMap::from_iter(std::env::vars_os().map(|(name, value)| (text(name), text(value))));
    let is_set = |name: &str| from_environment(name).is_some();
    all.iter().filter_map(|(name, value)| warning(reader, name, value, &is_set)).take(WARNINGS).collect()
}

/// Returns a warning if the given variable looks like a setting but has no effect.
///
/// `is_set` reports whether another variable is set, given its name without the `ATOMIX_` prefix.
pub fn warning(reader: Reader, name: &str, value: &str, is_set: &dyn Fn(&str) -> bool) -> Option<String> {
    let tidy = name.trim_matches(|c: char| !c.is_alphanumeric()).to_uppercase().replace(['-', '.'], "_");
    let (prefix, rest) = tidy.split_once('_')?;
    if value.is_empty()
        || strsim::damerau_levenshtein(prefix, PREFIX) > 1
        || is_set_by_kubernetes(rest, value)
    {
        return None;
    }
    let settings = Setting::all().map(Setting::name).chain(["config"]);
    let settings = Vec::from_iter(settings.map(|name| name.to_uppercase().replace('-', "_")));
    let is_setting = settings.iter().any(|setting| setting == rest);
    let is_shared = CLIENT_VARIABLES.contains(&rest);
    let shown = shortened(name, MAX_SHOWN, 0);
    if name == variable(rest) && (is_setting || is_shared || OTHERS.contains(&rest)) {
        let is_ignored = reader == Reader::Dev && is_setting && !is_shared && rest != "LOG";
        return is_ignored.then(|| {
            format!(
                "{shown} has no effect on `atomix dev`: use command-line flags, or run `atomix serve` instead"
            )
        });
    }
    let known =
        settings.iter().map(String::as_str).filter(|_| reader != Reader::Client).chain(CLIENT_VARIABLES);
    let meant = nearest(rest, &Vec::from_iter(known));
    let flag = ONLY_FLAGS.iter().find(|(only, _)| *only == rest);
    let advice = match (meant, flag) {
        // A variable that doesn't start with `ATOMIX_` may belong to another product, so only warn if the
        // rest of its name exactly matches one of ours.
        _ if prefix != PREFIX && meant != Some(rest) => return None,
        (_, Some((_, flag))) if reader == Reader::Client => format!("use {flag}"),
        (Some(meant), _) if reader != Reader::Client || !is_set(meant) => {
            format!("did you mean {}?", variable(meant))
        }
        _ if reader == Reader::Client => return None,
        _ => "`atomix serve --help` lists the settings".into(),
    };
    Some(format!("{shown} has no effect: {advice}"))
}

/// Returns warnings about valid variables that have no effect because of the server's other settings.
pub fn void(layers: &Layers) -> Vec<String> {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let source = |setting: &str| layers.given.get(setting).map(|given| &*given.source);
    let mut warnings = Vec::new();
    // Don't warn if `ATOMIX_JOIN` is set. In that case, the user overrode it with `--bootstrap`, and
    // presumably meant to override the related variables too.
    if let Some(bootstrap) = source("bootstrap").filter(|_| !is_set("ATOMIX_JOIN")) {
        for name in ["ATOMIX_AS", "ATOMIX_PRIORITY"].into_iter().filter(|name| is_set(name)) {
            warnings.push(format!(
                "{name} has no effect together with {bootstrap}, because it only applies to servers that \
                 join an existing cluster: use `atomix member` instead"
            ));
        }
    }
    if let (Some(priority), Some(_)) = (source("priority"), source("seeds")) {
        warnings.push(format!(
            "{priority}: `priority` has no effect on the servers that initially form a cluster. To set the \
             priority of such a server, use `atomix member add HOST:PORT --priority`"
        ));
    }
    if is_set("ATOMIX_TOKEN") && source("token-file") == Some("ATOMIX_TOKEN_FILE") {
        warnings.push("ATOMIX_TOKEN has no effect when ATOMIX_TOKEN_FILE is set: remove one of them".into());
    }
    warnings
}

/// Returns the known name that the user most likely meant, if any is close enough.
fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    const MIN_SIMILARITY: f64 = 0.83;
    if let Some((_, meant)) = SYNONYMS.iter().find(|(synonym, _)| *synonym == name) {
        return known.iter().copied().find(|known| known == meant);
    }
    let likeness = |known: &&str| strsim::jaro_winkler(name, known);
    known
        .iter()
        .copied()
        .max_by(|a, b| likeness(a).total_cmp(&likeness(b)))
        .filter(|best| likeness(best) > MIN_SIMILARITY)
}

/// Returns whether a variable looks like one that Kubernetes sets automatically for a service whose name
/// starts with `atomix`.
fn is_set_by_kubernetes(name: &str, value: &str) -> bool {
    let words = Vec::from_iter(name.split('_'));
    let is_link =
        |part: &[&str]| matches!(part, ["PORT", port, "TCP" | "UDP" | "SCTP"] if port.parse::<u16>().is_ok());
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    words.windows(2).any(|part| matches!(part, ["SERVICE", "HOST" | "PORT"]))
        || words.windows(3).any(is_link)
        || (words.ends_with(&["PORT"]) && is_url)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A setting's environment variable must not clash with those that Kubernetes sets for each service,
    /// those that clients read, or those that `atomix` passes to the commands that it runs.
    #[test]
    fn no_variable_has_another_meaning() {
        for name in Setting::all().map(Setting::name) {
            let taken = ["port", "service", "cluster", "token", "path", "epoch", "task", "id"];
            let is_checked = ["token-file", "expect-cluster", "cluster-name"].contains(&name);
            assert!(is_checked || !name.split('-').any(|word| taken.contains(&word)), "{name}");
        }
    }

    fn said(reader: Reader, assignment: &str) -> String {
        let (name, value) = assignment.split_once('=').unwrap_or((assignment, "secret"));
        let said = warning(reader, name, value, &|name| name == "TLS_CA").unwrap_or_default();
        assert!(!said.contains("secret"), "{said}");
        said
    }

    #[test]
    fn a_slip_gets_the_name_that_is_meant() {
        for (written, meant) in [
            ("ATOMIX_REQUIRE_AUTHENTICATION", "REQUIRE_AUTH"),
            ("ATOMIX_ELECTION_TIMEOUT_MS", "ELECTION_TIMEOUT"),
            ("ATOMIX_DATADIR", "DATA_DIR"),
            ("ATOMIX_LOG_LEVEL", "LOG"),
            ("ATOMIX_TLS_CERT_FILE", "TLS_CERT"),
            ("ATOMIX_CONFIG_FILE", "CONFIG"),
            ("ATOMIX_SUPERUSERS", "SUPERUSER"),
            ("ATOMIX_PORT=8701", "LISTEN"),
            ("ATOMIX_ADMIN_PORT=9701", "ADMIN"),
            ("ATOMIX_INITIAL_CLUSTER", "SEEDS"),
            ("ATOMIX_QUOTA_BACKEND_BYTES", "MAX_STATE_MEMORY"),
            ("atomix_listen", "LISTEN"),
            ("ATOMIX_DATA-DIR", "DATA_DIR"),
            ("ATOMIX__LISTEN", "LISTEN"),
            ("ATOMIX_LISTEN ", "LISTEN"),
            ("\u{feff}ATOMIX_LISTEN", "LISTEN"),
            ("ATOMIC_LISTEN", "LISTEN"),
        ] {
            let said = said(Reader::Server, written);
            assert!(said.ends_with(&format!("did you mean ATOMIX_{meant}?")), "{written}: {said}");
        }
        assert!(said(Reader::Server, "ATOMIX_ZEBRA").contains("--help"));
    }

    #[test]
    fn variables_of_kubernetes_clients_jobs_and_other_products_pass() {
        for assignment in [
            "ATOMIX_PORT=tcp://127.0.0.1:8701",
            "ATOMIX_ADMIN_PORT=tcp://127.0.0.1:9701",
            "ATOMIX_SERVICE_HOST",
            "ATOMIX_HEADLESS_SERVICE_PORT_ADMIN",
            "ATOMIX_PORT_8701_TCP",
            "ATOMIX_0_PORT_8701_TCP_ADDR",
            "ATOMIX_CLUSTER",
            "ATOMIX_TOKEN",
            "ATOMIX_URL",
            "ATOMIX_HTTP_PORT=tcp://127.0.0.1:8700",
            "ATOMIX_LOCK_TOKEN",
            "ATOMIX_TASK_GROUP",
            "ATOMIX_TASK_HEADERS",
            "ATOMIX_LOG",
            "ATOMIX_DATADIR=",
            "ATOMIC_WRITES",
            "ATOMIX",
            "PATH",
        ] {
            for reader in [Reader::Server, Reader::Dev, Reader::Client] {
                assert_eq!(said(reader, assignment), "", "{reader:?}");
            }
        }
    }

    #[test]
    fn each_reader_warns_of_what_it_ignores() {
        assert!(said(Reader::Dev, "ATOMIX_DATA_DIR").contains("atomix dev"));
        assert!(said(Reader::Client, "ATOMIX_TOKENFILE").contains("ATOMIX_TOKEN_FILE?"));
        assert!(said(Reader::Client, "ATOMIX_ENDPOINTS").contains("ATOMIX_CLUSTER?"));
        assert!(said(Reader::Client, "ATOMIX_TIMEOUT").contains("--timeout"));
        for quiet in ["ATOMIX_DATA_DIR", "ATOMIX_DATADIR", "ATOMIX_VERSION", "ATOMIX_TLS_CA_DIR"] {
            assert_eq!(said(Reader::Client, quiet), "", "{quiet}");
        }
    }
}
