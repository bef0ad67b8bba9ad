//! Tests that commands and servers keep working when they can't write to standard error.

use std::fs::File;
use std::io::{self, PipeReader, Write};
use std::process::Stdio;

use atomix_cli::cluster::{free_addresses, until};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::Signal;

use crate::support::cases::overlap;
use crate::support::jobs::lock_run;
use crate::support::process::{Process, spawn};
use crate::support::run::{WAIT, command, run};
use crate::support::servers::cluster;

#[derive(Clone, Copy, Debug)]
enum Fault {
    DeviceFull,
    ReaderGone,
    NeverRead,
}

const FAULTS: [Fault; 3] = [Fault::DeviceFull, Fault::ReaderGone, Fault::NeverRead];

/// Starts the binary. Also returns the end of a pipe that has to stay open.
fn start(fault: Fault, arguments: &[&str]) -> (Process, Option<PipeReader>) {
    let (reader, mut writer) = io::pipe().expect("a pipe");
    let (stderr, reader): (Stdio, _) = match fault {
        Fault::DeviceFull => {
            (File::options().write(true).open("/dev/full").expect("the device").into(), None)
        }
        Fault::ReaderGone => (writer.into(), None),
        Fault::NeverRead => {
            fcntl_setfl(&writer, OFlags::NONBLOCK).expect("a flag");
            while writer.write(&[0; 512]).is_ok() {}
            fcntl_setfl(&writer, OFlags::empty()).expect("a flag");
            (writer.into(), Some(reader))
        }
    };
    let mut command = command(arguments);
    command.stderr(stderr);
    (spawn(command), reader)
}

#[tokio::test]
async fn a_job_outlasts_a_message_that_is_lost() {
    let (cluster, all) = cluster(1).await;
    overlap(FAULTS.len(), FAULTS, async |fault| {
        let lock = format!("/{fault:?}");
        // The holder names the process that is left. That process then works for longer than the session
        // timeout.
        let job = ["sh", "-c", "(sleep 4; echo done) & exit 7"];
        let (holder, _pipe) = start(fault, &lock_run(&all, &lock, &["--session-timeout", "3s"], &job));
        let ended = holder.ended().await;
        assert_eq!((ended.code, &*ended.out), (Some(7), "done\n"), "{fault:?}");
    })
    .await;
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_follower_of_a_topic_prints_its_messages() {
    let (cluster, all) = cluster(1).await;
    for fault in FAULTS {
        let (mut follower, _pipe) = start(fault, &["topic", "follow", "/t", "--cluster", &all]);
        let publish = async || {
            run(&["topic", "publish", "/t", "news", "--cluster", &all]).await.code.filter(|code| *code != 0)
        };
        tokio::select! {
            line = follower.line() => assert_eq!(line, "news"),
            failed = until("a message", WAIT, publish) => panic!("{fault:?}: {failed:?}"),
        }
    }
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_server_serves_and_ends_cleanly() {
    for fault in FAULTS {
        let address = free_addresses(1).expect("a port").remove(0);
        let place = tempfile::tempdir().expect("a directory");
        let line = format!(
            "serve --log trace --listen {address} --bootstrap {address} --data-dir {}",
            place.path().display()
        );
        let (server, _pipe) = start(fault, &Vec::from_iter(line.split(' ')));
        run(&["map", "put", "/m", "k", "v", "--cluster", &address, "--timeout", "30s"]).await.check(0, &[]);
        server.signal(Signal::TERM);
        let ended = server.ended().await;
        assert_eq!((ended.code, &*ended.out), (Some(0), ""), "{fault:?}");
    }
}
