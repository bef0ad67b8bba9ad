//! Tests that the command line and the HTTP API respect `max-command-bytes`.

use atomix_cli::cluster::free_addresses;

use crate::support::http::{ask, open_session};
use crate::support::shell::Shell;

#[tokio::test]
async fn a_raised_limit_counts_and_a_refusal_names_it() {
    let mut shell = Shell::new();
    let addresses = free_addresses(2).expect("ports");
    let (address, http) = (&addresses[0], &addresses[1]);
    shell.export("ATOMIX_CLUSTER", address);
    let mut server = shell.start(&format!(
        "serve --listen {address} --bootstrap {address} --http {http} --data-dir d --max-command-bytes 1100KiB"
    ));
    server.says("serving").await;
    // The leader alone would accept the second size, because it leaves room for imports.
    let [fitting, large] = [1_100_000, 1_126_400].map(|bytes| "v".repeat(bytes));
    shell.write("fitting", &fitting);
    shell.write("large", &large);
    shell.out("map put /m k --file fitting").await;
    shell
        .run("map put /m k --file large")
        .await
        .check(1, &["the input is 11264", "limited to 1126400 bytes"]);
    // The gateway connects a moment after the server has a leader.
    open_session(http, "").await;
    for (value, words) in [(fitting, "\"version\""), (large, "1126400 bytes")] {
        let answer = ask(http, "PUT /v1/values/value/v", "", &format!("\"{value}\"")).await;
        assert!(answer.contains(words), "{answer}");
    }
}
