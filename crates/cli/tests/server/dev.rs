//! Tests `atomix dev` and the development cluster that it runs.

use atomix::{Cluster, Error};
use rustix::process::Signal;

use crate::support::shell::Shell;

#[tokio::test]
async fn a_data_directory_survives_a_restart_with_its_rules() {
    let mut shell = Shell::new();
    let dev = shell.dev("--data-dir d").await;
    shell.out("map put /m k v").await;
    shell.write("token", shell.out("permit token add ada").await);
    shell.out("permit add ada manage /").await;
    shell.run("dev --data-dir d").await.check(1, &["can't listen", "--port"]);
    dev.signal(Signal::TERM);
    dev.ended().await.check(0, &["ready"]);
    shell.run("dev --data-dir d --servers 5").await.check(2, &["was created for 3 servers"]);
    shell.run("dev --servers 0").await.check(2, &["1 to 7"]);
    shell.run("dev --port 65535").await.check(2, &["a lower port"]);
    let _dev = shell.dev("--data-dir d").await;
    assert_eq!(shell.out("map get /m k --token-file token").await, "v\n");
}

#[tokio::test(start_paused = true)]
async fn a_program_stops_and_restarts_servers_in_memory() -> Result<(), Error> {
    let mut cluster = Cluster::dev(3).await?;
    let leader = cluster.leader().await?;
    cluster.stop(leader).await?;
    assert_ne!(cluster.leader().await?, leader);
    cluster.client().await?.map::<u8, u8>("/m").await?.put(&1, &2).await?;
    for server in 0..3 {
        cluster.stop(server).await?;
    }
    for server in 0..3 {
        cluster.restart(server).await?;
    }
    assert_eq!(cluster.client().await?.map::<u8, u8>("/m").await?.get(&1).await?, Some(2));
    assert!(matches!(cluster.restart(3).await, Err(Error::Settings(_))));
    cluster.shutdown().await
}
