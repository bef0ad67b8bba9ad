//! Tests that the error for an unusable data directory explains the problem and suggests only fixes that
//! apply.

use std::fs;
use std::path::Path;

use rustix::process::Signal;

use crate::support::data_directory::DataDirectory;
use crate::support::run::{Output, WAIT, run};
use crate::support::servers::cluster_with;

/// Starts a server with a copy of a directory to which something was done.
async fn start(address: &str, from: &Path, harm: impl FnOnce(&DataDirectory)) -> Output {
    let data = DataDirectory::copy(from);
    harm(&data);
    let directory = data.path().to_str().expect("a name");
    run(&["serve", "--listen", address, "--bootstrap", address, "--data-dir", directory]).await
}

#[tokio::test]
async fn of_a_data_directory_say_what_helps_and_say_it_once() {
    let mut cluster = cluster_with(1, &[]).await;
    let address = cluster.addresses().remove(0);
    run(&["map", "put", "/m", "key", "value", "--cluster", &address]).await.check(0, &[]);
    cluster.signal(0, Signal::TERM).expect("running");
    cluster.ended(0, WAIT).await.expect("ended");
    let directory = cluster.directory(0);
    let check = |ended: Output, words: &[&str], wrong: &[&str]| {
        ended.check(6, words);
        let last = ended.err.lines().last().unwrap_or_default();
        let misleading = wrong.iter().find(|word| last.contains(**word));
        assert_eq!(misleading, None, "{last}");
        assert!(last.matches("empty").count() <= 1, "{last}");
    };

    let newer = start(&address, &directory, |data| data.of_another_version("manifest-0"));
    let words = ["manifest-0 was written by another version", "start the version that wrote it", "--join"];
    check(newer.await, &words, &["cluster", "--bootstrap"]);

    let stray = start(&address, &directory, |data| fs::write(data.file("log-zz.seg"), "x").expect("written"));
    check(stray.await, &["log-zz.seg", "move"], &["cluster", "version", "--bootstrap"]);

    let lost = start(&address, &directory, |data| {
        for name in ["manifest-0", "manifest-1"] {
            data.flip(name, 70);
        }
    });
    let words =
        ["identity, term and vote are lost", "`atomix log verify /", "empty one, using its usual seeds"];
    check(lost.await, &words, &["--bootstrap"]);

    let refused = start(&address, &directory, |data| {
        data.lose("manifest-0");
        fs::create_dir(data.file("manifest-0")).expect("made");
    });
    check(refused.await, &["manifest-0", "check the disk", "permissions"], &["choose", "empty", "--join"]);

    let damaged = start(&address, &directory, |data| {
        data.change("log-0000000000000001.seg", |bytes| {
            let end = bytes.iter().rposition(|byte| *byte != 0).expect("records");
            bytes[end] ^= 1;
        });
    });
    let words = ["no other server has them", "`atomix log verify /", "don't delete the directory"];
    check(damaged.await, &words, &["--join", "Restore"]);
    cluster.stop().await.expect("stopped");
}
