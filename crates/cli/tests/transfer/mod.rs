//! Tests `atomix export`, `atomix import` and `atomix delete --recursive`.

mod conflicts;
mod files;
mod journals;
mod round_trip;

use atomix::Atomix;
use atomix_cli::cluster::Cluster;
use serde_json::Value;

use crate::support::shell::Shell;

async fn client(cluster: &Cluster) -> Atomix {
    Atomix::connect(cluster.addresses()).await.expect("a client")
}

/// Imports these lines, and returns the sums of the columns from `new` to `conflicts`.
async fn import(shell: &Shell, lines: &str, options: &str, code: i32) -> [u64; 5] {
    shell.write("input", lines);
    let ended = shell.run(&format!("import input --json {options}")).await;
    assert_eq!(ended.code, Some(code), "{ended:?}");
    let rows: Vec<Value> = serde_json::from_str(&ended.out).expect("JSON");
    ["new", "same", "overwritten", "skipped", "conflicts"]
        .map(|column| rows.iter().map(|row| row[column].as_u64().expect("a number")).sum())
}
