//! The command for transactions.

use std::path::PathBuf;

use clap::Args;

use super::Cluster;

/// A transaction, and how to reach its cluster.
#[derive(Debug, Args)]
#[command(after_help = r#"Examples:
  atomix txn --file order.json --cluster 127.0.0.1:8701
  atomix txn '{"read": [{"op": "map get", "path": "/users", "key": "ada"}]}' --json --cluster 127.0.0.1:8701

A transaction has up to three lists: conditions, reads of the state before its effects, and effects.
  {"if":   [{"op": "map absent", "path": "/orders", "key": 7}],
   "read": [{"op": "long get", "path": "/sold"}],
   "then": [{"op": "map put", "path": "/orders", "key": 7, "value": "3 apples"},
            {"op": "tasks submit", "path": "/to-ship", "value": 7}]}

Each part has "op" and "path", and the fields that follow its operation here. Those in brackets are optional.
  if    map present key · map absent key · map equals key value · map version key version
        set present value · set absent value · multimap present key value · multimap absent key value
        value absent · value equals value · value version version · long equals value
        lock held token · election held token · shards held token · tasks held token
  read  map get key · map list [prefix] · set contains value · set list · multimap get key
        value get · long get · queue peek · queue length
  then  map put key value [ttl] · map remove key · map clear · set add value [ttl] · set remove value · set clear
        multimap put key value [ttl] · multimap remove key value · multimap clear
        value set value [ttl] · value clear · long set value · long add value
        queue push value · queue pop · topic publish value
        tasks submit value [delay] [priority] [key] [rerun] [group] [headers] · tasks cancel id or key
        tasks done token (only for a task that was taken over HTTP)

Keys and values are JSON: 5 is a number, and "5" is text. Other commands write text, unless they have --json.
Exits with 10 if a condition does not hold, and with 1 if a part is refused. In both cases nothing was changed."#)]
pub(crate) struct Txn {
    /// The transaction as JSON; `-`, or none, reads it from standard input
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
