//! Arguments of `atomix txn`.

use std::path::PathBuf;

use clap::Args;

use super::Cluster;

/// A transaction, and the options for connecting to its cluster.
#[derive(Debug, Args)]
#[command(after_help = r#"Examples:
  atomix txn --file order.json --cluster 127.0.0.1:8701
  atomix txn '{"read": [{"op": "map get", "path": "/users", "key": "ada"}]}' --json --cluster 127.0.0.1:8701

A transaction is a JSON object with up to three lists. "if" contains conditions that must all be
true, "read" contains reads, and "then" contains changes. The reads see the data as it was before
the changes. Either all of the changes are applied or none are.

Example of a transaction:
  {"if":   [{"op": "map absent", "path": "/orders", "key": 7}],
   "read": [{"op": "long get", "path": "/sold"}],
   "then": [{"op": "map put", "path": "/orders", "key": 7, "value": "3 apples"},
            {"op": "tasks submit", "path": "/to-ship", "value": 7}]}

Each item in a list needs an "op" and a "path". Most operations also take other fields, which are
listed below after the operation's name. Fields in brackets are optional.

Operations for "if":
  map present       key
  map absent        key
  map equals        key, value
  map version       key, version
  set present       value
  set absent        value
  multimap present  key, value
  multimap absent   key, value
  value absent
  value equals      value
  value version     version
  long equals       value
  lock held         token
  election held     token
  shards held       token
  tasks held        token

Operations for "read":
  map get           key
  map list          [prefix]
  set contains      value
  set list
  multimap get      key
  multimap contains key, value
  value get
  long get
  queue peek
  queue length

Operations for "then":
  map put           key, value, [ttl], [keep_ttl]
  map remove        key
  map clear
  set add           value, [ttl], [renew]
  set remove        value
  set clear
  multimap put      key, value, [ttl], [renew]
  multimap remove   key, value
  multimap clear
  value set         value, [ttl], [keep_ttl]
  value clear
  long set          value
  long add          value
  queue push        value
  queue pop
  topic publish     value
  journal append    value
  journal advance   reader, from, to
  journal trim      through
  tasks submit      value, [delay], [priority], [key], [rerun], [group], [headers], [keep_result]
  tasks cancel      id or key
  tasks abort       id or key
  tasks discard     id
  tasks done        token, [result] or [dropped] (only for a task that was taken through the HTTP API)
  tasks step        token, name, value (only inside `atomix tasks step`, or for a step begun over HTTP)

Keys and values are JSON, so 5 is a number and "5" is a string. Other atomix commands store keys and
values as strings unless you run them with --json.

The `equals` conditions ignore the order of an object's fields, and treat 1.0 as 1. The "ttl" and
"delay" fields take a duration, such as "30s". With "keep_ttl": true, an existing value keeps its
expiration time, and "ttl" only applies to a new one. Sets and multimaps always work that way, unless
you pass "renew": true.

A path that has no resource counts as an empty resource. The command creates it temporarily, which
needs the `write` permission even for a read. A journal must already exist.

Each result is printed as a line that starts with its list and position, such as `read[0]`, followed
by its fields, separated by tabs. If there are changes, the last line shows their version. With
--json, the output is one object with the fields `done`, `version`, `read` and `then`, or with
`done` and `unmet` if a condition isn't met.

Fields of the results:
  map get, value get      value, version
  map list                key and value, for each entry
  set list, multimap get  value, for each entry
  other reads, queue pop  value
  long add                value, which is the new total
  topic publish           subscriptions
  journal append          position
  journal trim            dropped
  tasks submit            id, added, and in JSON also id_text
  other tasks operations  removed (only cancel, abort and discard)

Exits with 10 if a condition isn't met, and with 1 if the cluster rejects an operation. In both
cases, nothing is changed."#)]
pub(crate) struct Txn {
    /// Transaction to run, as JSON. If it is omitted or `-`, it is read from standard input
    #[arg(conflicts_with = "file")]
    pub(crate) transaction: Option<String>,
    /// Read the transaction from this file
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}
