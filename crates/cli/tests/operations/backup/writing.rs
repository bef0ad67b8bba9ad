//! Tests `atomix backup` with files and streams, and `atomix backup verify`.

use atomix::Atomix;
use atomix_cli::cluster::free_addresses;
use tokio::io::{AsyncReadExt, copy};
use tokio::net::{TcpListener, TcpStream};

use super::support::Workspace;

#[tokio::test]
async fn a_backup_passes_through_pipes() {
    let place = Workspace::new().await;
    for script in [
        "atomix backup - | gzip | gzip -dc | atomix backup verify -",
        "atomix backup /dev/stdout | atomix backup verify /dev/stdin",
        "atomix backup - > both 2>&1 && atomix backup verify both",
        "mkfifo fifo; atomix backup verify fifo & atomix backup fifo && wait $!",
    ] {
        let out = place.out(script).await;
        assert!(out.contains("nothing is wrong") && out.contains("Atomix 0.3.0 or later"), "{script}: {out}");
    }
    place.out("atomix backup - | atomix restore - --data-dir new").await;
    place.check_restored("new").await;
    assert!(!place.path("-").exists());
}

#[tokio::test]
async fn a_stream_that_loses_the_backup_is_no_success() {
    let place = Workspace::new().await;
    for (script, code, words) in [
        ("atomix backup - | true", 1, "the output is not a usable backup"),
        ("atomix backup - | dd bs=1 count=10 > /dev/null", 1, "the output is not a usable backup"),
        ("atomix backup - > /dev/full", 1, "No space left"),
        ("atomix backup - >&-", 2, "closed"),
        ("cp good twice; atomix backup - >> twice", 2, "isn't empty"),
        ("mkfifo fifo; atomix backup fifo --timeout 100ms", 2, "nothing is reading from"),
    ] {
        place.run(script).await.check(code, &[words]);
    }
}

/// The secret of a token, like a backup, exists only where the output goes.
#[tokio::test]
async fn a_token_that_no_reader_takes_is_no_success() {
    let place = Workspace::new().await;
    let closed = "exec 3> >(true); wait $!; atomix permit token add app >&3";
    place.run(closed).await.check(4, &["was added, but its secret couldn't be printed"]);
}

/// `script` (util-linux) makes a terminal.
#[tokio::test]
async fn a_terminal_neither_takes_nor_gives_a_backup() {
    let place = Workspace::new().await;
    for command in ["backup -", "backup verify -", "restore - --data-dir new"] {
        let ended =
            place.run(&format!("script --quiet --return --command 'atomix {command}' /dev/null")).await;
        assert!(ended.code == Some(2) && ended.out.contains("is a terminal"), "{command}: {ended:?}");
    }
}

#[tokio::test]
async fn a_run_that_fails_or_is_killed_leaves_the_earlier_backup() {
    let place = Workspace::new().await;
    place
        .out("head -c 50000 /dev/zero | tr '\\0' x | atomix map put /m large --file -; cp good before")
        .await;
    let drafts = "find . -name '.atomix-backup-*' | wc -l";
    // Above this limit a write fails as on a full disk, or the system kills the process.
    place.run("trap '' XFSZ; ulimit -f 10; atomix backup good").await.check(2, &["cannot write good"]);
    assert_eq!(place.out(drafts).await.trim(), "0");
    assert_ne!(place.run("ulimit -c 0 -f 10; atomix backup good").await.code, Some(0));
    assert_eq!(place.out(drafts).await.trim(), "1");
    place.out("cmp good before && atomix backup other").await;
    assert_eq!(place.out(drafts).await.trim(), "0");
}

#[tokio::test]
async fn the_next_server_takes_over_from_one_that_fails_midway() {
    let place = Workspace::new().await;
    place.out("head -c 300000 /dev/zero | tr '\\0' x | atomix map put /m large --file -").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let failing = listener.local_addr().expect("an address");
    let server = place.address.clone();
    // Passes on the first 100,000 bytes that the server sends on each connection.
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (from_server, mut to_server) =
                TcpStream::connect(&server).await.expect("a server").into_split();
            let (mut from_client, mut to_client) = client.into_split();
            tokio::spawn(async move { copy(&mut from_client, &mut to_server).await });
            tokio::spawn(async move { copy(&mut from_server.take(100_000), &mut to_client).await });
        }
    });
    place.out("cp good before").await;
    place.run(&format!("atomix backup good --cluster {failing}")).await.check(3, &[]);
    place.run(&format!("atomix backup - --cluster {failing} > cut")).await.check(3, &[]);
    place.run("atomix backup verify cut").await.check(6, &["truncated"]);
    place.out(&format!("cmp good before && atomix backup good --cluster {failing},$ATOMIX_CLUSTER")).await;
    place.out("! cmp good before && atomix backup verify good").await;
}

#[tokio::test]
async fn another_cluster_at_a_stale_address_gives_no_backup() {
    let place = Workspace::new().await;
    let stale = free_addresses(1).expect("a port").remove(0);
    let client = Atomix::connect([stale.as_str(), place.address.as_str()]).await.expect("a session");
    // A restored cluster has higher indexes, so it has a snapshot for any request.
    place.out("atomix restore good --data-dir other").await;
    let _other = super::serve(&stale, &place.path("other"));
    place.out(&format!("atomix map get /m key --cluster {stale} --timeout 50s")).await;
    let saved = client.save_backup(place.path("good")).await.expect("a backup");
    assert_eq!(saved.set_aside(), None);
}

#[tokio::test]
async fn runs_at_once_all_succeed() {
    let place = Workspace::new().await;
    let out = place.out("seq 6 | xargs -P 6 -I N atomix backup good && atomix backup verify good").await;
    let index = |line: &str| -> u64 {
        let after = line.split_once("through entry ").expect("an index").1;
        after.split(',').next().expect("digits").parse().expect("a number")
    };
    let mut indexes: Vec<u64> =
        out.lines().filter(|line| !line.ends_with("can restore it")).map(index).collect();
    assert_eq!((indexes.len(), indexes.pop()), (7, indexes.into_iter().max()), "{out}");
}

#[tokio::test]
async fn a_backup_replaces_no_file_of_a_server() {
    let place = Workspace::new().await;
    for target in ["data/manifest-0", "data/lock", "data/nightly.snap", "link"] {
        let script = format!("ln -sf data/manifest-1 link; atomix backup {target}");
        place.run(&script).await.check(2, &["this file name is reserved"]);
    }
    place.run("atomix backup data").await.check(2, &["the destination is a directory"]);
    place.out("atomix backup data/nightly && atomix backup nightly.snap").await;
}

#[tokio::test]
async fn verify_needs_no_cluster_and_is_still_a_name_for_a_file() {
    let place = Workspace::new().await;
    place.run("atomix backup verify").await.check(0, &["wrote a backup named `verify`"]);
    place.out("unset ATOMIX_CLUSTER; atomix backup verify verify").await;
    place.run("unset ATOMIX_CLUSTER; atomix backup file").await.check(2, &["--cluster"]);
    place.run("atomix backup verfy good").await.check(2, &["atomix backup verify FILE"]);
    place.run("atomix backup list").await.check(2, &["no `list` command", "./list"]);
    place.out("test ! -e list && atomix backup ./list && atomix backup list").await;
    place.run("atomix log verify good").await.check(6, &["`atomix backup verify good`"]);
    place.run("atomix backup verify data").await.check(6, &["`atomix log verify data`"]);
}

#[tokio::test]
async fn verify_and_restore_speak_of_the_backup() {
    let place = Workspace::new().await;
    for (bytes, words) in [
        ("head -c -20 good", "the last 20 bytes are missing"),
        ("cat good good", "unexpected data after the end"),
        ("gzip < good", "`gzip -dc`"),
        ("true", "it is empty"),
    ] {
        for command in ["backup verify bad", "restore bad --data-dir a/b", "restore - --data-dir a/b < bad"] {
            let ended = place.run(&format!("{bytes} > bad; atomix {command}")).await;
            ended.check(6, &[words]);
            let is_misleading =
                ["data directory bad", "--join", "log verify"].map(|words| ended.err.contains(words));
            assert_eq!(is_misleading, [false; 3], "{ended:?}");
            assert!(!place.path("a").exists(), "{command}");
        }
    }
}
