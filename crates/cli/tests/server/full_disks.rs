//! Tests the readiness check of servers whose disks are full.

use std::fs::File;
use std::io::{self, Read as _};

use atomix_cli::cluster::free_addresses;

use crate::support::http::ask;
use crate::support::namespace::after;
use crate::support::process::spawn;
use crate::support::servers::{RELAXED_TIMING, answers};
use crate::support::shell::Shell;

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_full_cluster_remains_reachable_but_a_single_full_server_does_not() {
    let mut addresses = free_addresses(6).expect("ports");
    let admin = addresses.split_off(3);
    let (shell, all) = (Shell::new(), addresses.join(","));
    let servers = [0, 1, 2].map(|n| {
        let line = format!(
            "serve --listen {} --bootstrap {all} --admin {} --data-dir {n}/data --segment-bytes 1000000 \
             {RELAXED_TIMING}",
            addresses[n], admin[n]
        );
        let script = format!("mkdir {n}; mount -t tmpfs -o size=24m tmpfs {n}");
        let mut command = after(&script, &Vec::from_iter(line.split_whitespace()));
        command.current_dir(shell.path(""));
        spawn(command)
    });
    let ballast = |n: usize| format!("/proc/{}/cwd/{n}/ballast", servers[n].pid());
    let fill = |n: usize| {
        let mut file = File::create(ballast(n)).expect("a file");
        io::copy(&mut io::repeat(0).take(24 << 20), &mut file).expect_err("the disk fills up");
    };
    // A server only notices a full disk when its log needs more space.
    let mut keys = 0..500;
    let mut write_until_full = async |among: &[String]| loop {
        for admin in among {
            let metrics = ask(admin, "GET /metrics", "", "").await;
            if metrics.lines().any(|line| line.starts_with("atomix_disk_full{") && line.ends_with(" 1")) {
                return;
            }
        }
        let key = keys.next().expect("a server notices its full disk");
        shell.run(&format!("map put /m {key} {} --cluster {all} --timeout 3s", "v".repeat(120_000))).await;
    };
    for admin in &admin {
        answers(admin, "GET /ready", 200, "ready").await;
    }

    fill(0);
    write_until_full(&admin[..1]).await;
    answers(&admin[0], "GET /ready", 503, "the disk is full").await;
    fill(1);
    fill(2);
    write_until_full(&admin[1..]).await;
    // The first server may remain unready, because it had no space for the latest writes.
    for admin in &admin[1..] {
        answers(admin, "GET /ready", 200, "ready").await;
    }
}
