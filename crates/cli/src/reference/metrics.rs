//! Lists the metrics, from the descriptions that the code gives to the metrics recorder.
//!
//! A definition is any tuple or argument list that starts with the metric's name and contains a sentence.
//! The tests of the server, of the HTTP gateway and of `example-traces` compare the page with the metrics of
//! running programs, so they fail if this module misses a definition there.

use std::collections::BTreeMap;

use proc_macro2::{Delimiter, TokenTree};

use super::markdown::table;
use super::source::{inside, items, string, tokens};

const INTRODUCTION: &str = "\
This page lists the metrics of servers, gateways and clients. To set up scraping and alerts, see
[Monitoring](../operations/monitoring.md).

A metric whose name ends in `_total` is a counter, and all others are gauges unless they are marked as
histograms. A gauge that reports a condition is 0 while the condition is false. Most values are at most about a
second old.
";

/// Each section's title, its introduction, and the files that define its metrics.
const SECTIONS: [(&str, &str, &[&str]); 8] = [
    ("Servers", "The `server` label contains the server's address.", &["server/src/meters.rs"]),
    (
        "Task queues",
        "\
Servers report these metrics once the cluster has a queue, with the labels `server` and `path`. Up to 100 queues
have their own `path`, and the rest share the value `others`. The values lag in a cluster with thousands of
queues.

Every server counts every task, so you should combine the servers' rates with `max`, not `sum`. The counters
start at 0 when a server restarts, and miss the tasks that it replays or skips while it catches up, so don't use
them for accounting.",
        &["server/src/queue_series.rs"],
    ),
    (
        "Journals",
        "\
These metrics have the labels `server` and `path`, and `reader` for a named reader. Beyond about 500 journals and
readers, the rest share the path `others`, which has their total size and their highest lag.",
        &["server/src/journal_meters.rs"],
    ),
    (
        "TLS",
        "These metrics describe a whole process, so they have no `server` label.",
        &["transport-tls/src/credentials.rs", "transport-tls/src/failure.rs"],
    ),
    (
        "HTTP",
        "The `listener` label names one of the server's addresses: `http`, `admin` or `etcd`.",
        &["http/src/server/meters.rs", "http/src/server/certificate.rs"],
    ),
    (
        "etcd gateway",
        "A server reports these metrics if it runs the [etcd gateway](../operations/etcd.md).",
        &["etcd/src/gateway/upkeep.rs"],
    ),
    (
        "Clients and workers",
        "\
Your application [exports these metrics](../guide/observing.md). They leave out the clients that a gateway uses
for its callers. The workers' metrics have a `path` label, which is `others` after the first 100 queues.",
        &[
            "client/src/state_meter.rs",
            "resource/src/client/meters.rs",
            "collections/src/queue/handle/worker/measuring.rs",
        ],
    ),
    (
        "Rate limiters",
        "\
The `result` label is `permitted` or `rejected`, and the `path` label is `others` after the first 100 limiters.
A rejected call with several limits counts only at the limiters that lacked permits.",
        &["coordination/src/rate_limiter/handle/measuring.rs"],
    ),
];

pub(super) fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (title, introduction, files) in SECTIONS {
        let mut rows = BTreeMap::new();
        for path in files {
            let file = tokens(path);
            let found = definitions(&file, &file);
            assert!(!found.is_empty(), "{path} defines no metric");
            rows.extend(found);
        }
        let table = table(["Name", "Description"], rows.into_iter().map(<[String; 2]>::from));
        page += &format!("\n## {title}\n\n{introduction}\n{table}");
    }
    page
}

/// Returns the name and description of each metric that `code`, a part of `file`, defines.
fn definitions(code: &[TokenTree], file: &[TokenTree]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut callee = String::new();
    for token in code {
        match token {
            TokenTree::Ident(name) => callee = name.to_string(),
            TokenTree::Group(group) => {
                let list = inside(group);
                if group.delimiter() == Delimiter::Parenthesis
                    && let Some((name, description)) = definition(&list, file)
                {
                    let kind = if callee.ends_with("histogram") { "Histogram. " } else { "" };
                    found.push((name, format!("{kind}{description}")));
                }
                found.extend(definitions(&list, file));
            }
            TokenTree::Punct(_) | TokenTree::Literal(_) => {}
        }
    }
    found
}

fn definition(list: &[TokenTree], file: &[TokenTree]) -> Option<(String, String)> {
    let [name] = items(list).next()? else { return None };
    let name = string(name).or_else(|| constant(name, file))?;
    let description = list.iter().skip(1).filter_map(string).find(|text| text.ends_with('.'))?;
    // The server's tables leave out the prefix.
    Some((format!("atomix_{}", name.trim_start_matches("atomix_")), description))
}

/// Returns the value of a string constant that `file` declares.
fn constant(name: &TokenTree, file: &[TokenTree]) -> Option<String> {
    let TokenTree::Ident(name) = name else { return None };
    // The seven tokens are `const NAME : & str = "…"`.
    file.windows(7).find_map(|window| match window {
        [_, TokenTree::Ident(declared), .., value] if declared == name => string(value),
        _ => None,
    })
}
