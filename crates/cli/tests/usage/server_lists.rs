//! Tests server lists that contain mistakes or unusual formatting.

use atomix_cli::cluster::{Cluster, free_addresses};
use atomix_cli::exit::Exit;

use crate::support::run::{command, run};
use crate::support::servers::{cluster_with, status_of};

#[tokio::test]
async fn a_list_whose_meaning_is_clear_works() {
    let cluster = cluster_with(1, &[]).await;
    let address = cluster.addresses().remove(0);
    for list in [
        format!(" {address}, {address},"),
        format!("{address}\n{address}\n"),
        format!("\"{address}\""),
        format!(",,{address};"),
    ] {
        run(&["map", "put", "/m", "k", "v", "--cluster", &list]).await.check(0, &[]);
        let status = run(&["status", "--cluster", &list]).await;
        status.check(0, &[]);
        assert_eq!(status.out.matches(&address).count(), 1, "{}", status.out);
        run(&["member", "list", "--cluster", &list]).await.check(0, &[]);
    }
    cluster.stop().await.expect("stopped");
}

/// Spaces after commas, a comma at the end, and a server that is listed twice.
#[tokio::test]
async fn servers_read_their_lists_as_people_write_them() {
    let addresses = free_addresses(2).expect("ports");
    let [one, other] = &addresses[..] else { panic!("two addresses") };
    let place = tempfile::tempdir().expect("a directory");
    let after_commas = [&format!("{one},"), &format!("{other},"), one];
    let around = format!(" {one} , {other} ,");
    let mut servers = Vec::new();
    for (address, list) in [(one, after_commas.map(String::as_str).to_vec()), (other, vec![&around])] {
        let directory = place.path().join(servers.len().to_string());
        let directory = directory.to_str().expect("a name");
        let arguments = ["serve", "--listen", address, "--data-dir", directory, "--bootstrap"];
        servers.push(command(&[&arguments[..], &list].concat()).spawn().expect("the binary starts"));
    }
    let put = ["map", "put", "/m", "k", "v", "--timeout", "1m", "--cluster"];
    run(&[&put[..], &[&addresses.join(",")]].concat()).await.check(0, &[]);
    let members = run(&["member", "list", "--json", "--cluster", one]).await;
    assert_eq!(members.out.matches("\"voter\"").count(), 2, "{members:?}");
}

#[tokio::test]
async fn servers_of_different_clusters_are_refused_by_name() {
    let mut clusters = Vec::new();
    for _ in 0..2 {
        let cluster = cluster_with(1, &[]).await;
        clusters.push(cluster);
    }
    let mut words = vec!["different clusters".to_owned()];
    for cluster in &clusters {
        let id = status_of(cluster, 0).await.cluster.expect("a cluster");
        words.push(format!("{id}: {}", cluster.addresses()[0]));
    }
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let list = clusters.iter().flat_map(Cluster::addresses).collect::<Vec<_>>().join(",");
    for arguments in [
        &["map", "put", "/m", "k", "v"][..],
        &["map", "watch", "/m"],
        &["lock", "run", "/l"],
        &["election", "status", "/e"],
        // These must not retry until their timeout.
        &["member", "list", "--timeout", "1h"],
        &["member", "transfer", "--timeout", "1h"],
    ] {
        let arguments = [arguments, &["--cluster", &list]].concat();
        let command: &[&str] = if arguments[0] == "lock" { &["--", "true"] } else { &[] };
        run(&[&arguments[..], command].concat()).await.check(Exit::Usage as i32, &words);
    }
    // It is there to find out.
    for json in [&[][..], &["--json"]] {
        let status = run(&[&["status", "--cluster", &list], json].concat()).await;
        status.check(0, &[]);
        assert!(words.iter().all(|word| status.out.contains(word)), "{words:?} in {}", status.out);
    }
    for cluster in clusters {
        cluster.stop().await.expect("stopped");
    }
}
