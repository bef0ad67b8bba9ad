//! Tests how `atomix restore` treats its source and target, and how a restored server first starts.

use std::os::unix::fs::{MetadataExt, chown};
use std::time::Duration;

use atomix_cli::cluster::free_addresses;
use serde_json::Value;

use super::support::Workspace;
use crate::support::run::{WAIT, ended};

#[tokio::test]
async fn an_empty_directory_takes_a_restore() {
    let place = Workspace::new().await;
    place.out("mkdir -p volume/lost+found empty here; ln -s empty link").await;
    // Only root can give a directory to another user.
    let _ = chown(place.path("volume"), Some(4321), Some(4321));
    place.out("atomix restore good --data-dir volume/ && atomix restore good --data-dir link").await;
    place.out("cd here && atomix restore ../good --data-dir .").await;
    let owner = |name| place.path(name).metadata().expect("a file").uid();
    assert_eq!([owner("volume/manifest-0"), owner("volume/lock")], [owner("volume"); 2]);
    assert!(place.path("volume/lost+found").is_dir() && place.path("link").is_symlink());
    for directory in ["volume", "empty", "here"] {
        place.check_restored(directory).await;
    }
}

#[tokio::test]
async fn a_directory_that_is_refused_stays_as_it_was() {
    let place = Workspace::new().await;
    place.out("mkdir -p used volume/lost+found; echo text > used/notes; head -c -1 good > cut").await;
    let list = "find used volume good -printf '%p %s\\n' | sort";
    let before = place.out(list).await;
    place.run("atomix restore good --data-dir used").await.check(2, &["contains notes"]);
    place.run("atomix restore good --data-dir good").await.check(2, &["is not a directory"]);
    place.run("atomix restore cut --data-dir volume").await.check(6, &["truncated"]);
    let full = "trap '' XFSZ; ulimit -f 1; atomix restore good --data-dir volume";
    place.run(full).await.check(6, &["nothing was restored"]);
    assert_eq!(place.out(list).await, before);
}

#[tokio::test]
async fn no_server_starts_after_an_interrupted_restore() {
    let place = Workspace::new().await;
    let address = free_addresses(1).expect("a port").remove(0);
    let serve = |name| format!("atomix serve --listen {address} --bootstrap {address} --data-dir {name}");
    let mut reading = place.start("restore - --data-dir reading");
    let marked = async {
        while !place.path("reading/unfinished-restore.snap").exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(WAIT, marked).await.expect("the restore begins");
    place.run(&serve("reading")).await.check(6, &["in use"]);
    place.run("atomix restore good --data-dir reading").await.check(6, &["in use"]);
    reading.kill().await.expect("killed");
    // The system kills this one at its first long write.
    assert_ne!(place.run("ulimit -c 0 -f 1; atomix restore good --data-dir writing").await.code, Some(0));
    for name in ["reading", "writing"] {
        place.run(&format!("atomix restore - --data-dir {name}")).await.check(6, &["it is empty"]);
        place.run(&serve(name)).await.check(6, &["a restore into this directory was interrupted"]);
        place.out(&format!("atomix restore good --data-dir {name}")).await;
        place.check_restored(name).await;
    }
}

#[tokio::test]
async fn no_empty_cluster_forms_around_a_restored_directory() {
    let place = Workspace::new().await;
    place.out("atomix restore good --data-dir volume/restored").await;
    let address = free_addresses(1).expect("a port").remove(0);
    let serve = format!("serve --listen {address} --bootstrap {address} --data-dir volume");
    place.run(&format!("atomix {serve}")).await.check(6, &["volume/restored contains a restored backup"]);
    // A directory that a server has used may have been moved aside.
    place.check_restored("volume/restored").await;
    let _server = place.start(&serve);
    place.out(&format!("atomix list --cluster {address} --timeout 50s")).await;
}

#[tokio::test]
async fn the_source_is_only_read() {
    let mut place = Workspace::new().await;
    place.run("rm data/lock; atomix restore data --data-dir new").await.check(6, &["in use"]);
    place.server.kill().await.expect("killed");
    let report: Value =
        serde_json::from_str(&place.out("atomix log inspect data --json").await).expect("JSON");
    let last = report["segments"].as_array().and_then(|all| all.iter().rfind(|of| of["last_index"].is_u64()));
    let (file, end) = last.map(|last| (&last["file"], &last["end"])).expect("a segment");
    place.out(&format!("echo torn | dd of=data/{file} bs=1 seek={end} conv=notrunc")).await;
    // A starting server would repair or remove each of these.
    let traces =
        "echo x > data/snapshot.tmp; echo x > data/manifest-0; rm data/mark data/reserve.seg; chmod 755 data";
    place.out(&format!("{traces}; mkdir -m 755 wrong")).await;
    let list = "find data wrong -printf '%p %m %s %C@\\n' | sort";
    let before = place.out(list).await;
    place.out("atomix restore data --data-dir new").await;
    for target in ["other", "wrong"] {
        place
            .run(&format!("atomix restore wrong --data-dir {target}"))
            .await
            .check(6, &["no Atomix server files"]);
    }
    assert_eq!(place.out(list).await, before);
    place.check_restored("new").await;
}

#[tokio::test]
async fn servers_that_were_restored_separately_wait_until_one_is_left() {
    let place = Workspace::new().await;
    let at = free_addresses(2).expect("ports");
    let all = at.join(",");
    let serve = |server: usize, list: &str| {
        place.start(&format!(
            "serve --exit-with-stdin --listen {} {list} {all} --data-dir {server}",
            at[server]
        ))
    };
    place.out("atomix restore good --data-dir 0 && atomix restore good --data-dir 1").await;
    let (_first, mut second) = (serve(0, "--bootstrap"), serve(1, "--bootstrap"));
    for address in &at {
        let status = format!(
            "until atomix status --cluster {address} | grep 'restored separately'; do sleep 0.1; done"
        );
        assert!(place.out(&status).await.contains("--join"));
        place.run(&format!("atomix map get /m key --cluster {address} --timeout 1s")).await.check(3, &[]);
    }
    second.kill().await.expect("killed");
    place.out("mv 1 aside").await;
    let mut second = serve(1, "--join");
    let get = format!("atomix map get /m key --cluster {} --timeout 50s", at[1]);
    assert_eq!(place.out(&get).await.trim(), "value");

    second.kill().await.expect("killed");
    place.out("rm -r 1; mv aside 1").await;
    let mut second = serve(1, "--join");
    let _open = second.stdin.take();
    ended(second).await.check(6, &["it was restored", &at[0], "empty directories"]);
}
