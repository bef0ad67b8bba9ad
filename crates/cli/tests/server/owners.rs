//! Tests data directories with files that belong to another user. These tests need root, so they are ignored
//! by default.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use atomix_cli::cluster::free_addresses;
use rustix::process::Signal;

use crate::support::process::spawn;
use crate::support::run::{executable, program};
use crate::support::shell::Shell;

/// A user without a name.
const SERVICE: u32 = 54_321;

#[tokio::test]
#[ignore = "needs root"]
async fn after_a_start_as_root_the_remedy_gives_the_directory_back() {
    let shell = Shell::new();
    fs::create_dir(shell.path("d")).expect("made");
    fs::set_permissions(shell.path(""), Permissions::from_mode(0o755)).expect("opened");
    chown(shell.path("d"), Some(SERVICE), Some(SERVICE)).expect("root can give a directory away");
    // The other user may be unable to enter the directory of the build.
    let binary = shell.path("atomix");
    if fs::hard_link(executable(), &binary).is_err() {
        // A file that this process had open for writing may be busy when it is started.
        let copied = std::process::Command::new("cp").arg(executable()).arg(&binary).status();
        assert!(copied.expect("cp").success());
    }
    let as_service = |line: &str| {
        let mut command = program(&binary, &Vec::from_iter(line.split(' ')));
        command.current_dir(shell.path("")).uid(SERVICE).gid(SERVICE);
        spawn(command)
    };
    let address = free_addresses(1).expect("a port").remove(0);
    let serve = format!("serve --listen {address} --bootstrap {address} --data-dir d");
    let server = shell.start(&serve);
    shell.out(&format!("map put /m k v --timeout 1m --cluster {address}")).await;
    shell.out(&format!("backup b --cluster {address}")).await;
    let beside = as_service(&format!("backup c --cluster {address}")).ended().await;
    beside.check(2, &["belongs to user root", "choose a directory"]);
    server.signal(Signal::TERM);
    server.ended().await;

    for (line, code, file) in [
        ("log verify d", 6, "/d/lock"),
        ("restore d --data-dir e", 6, "/d/lock"),
        ("backup verify b", 6, "/b"),
        ("config check b", 2, "/b"),
        (&format!("status --token-file b --cluster {address}"), 2, "/b"),
        (&format!("status --tls-ca b --cluster {address}"), 2, "/b"),
    ] {
        as_service(line)
            .ended()
            .await
            .check(code, &[&format!("{file} belongs to user root"), "run the process as root"]);
    }
    let refused = as_service(&serve).ended().await;
    refused.check(6, &["/d/lock belongs to user root", "runs as user 54321"]);
    assert!(!refused.err.contains("choose"), "another directory would begin an empty cluster: {refused:?}");
    let remedy = refused.err.split('`').find(|part| part.starts_with("chown")).expect("a command");
    assert!(program(Path::new("sh"), &["-c", remedy]).status().await.expect("a shell").success());
    let _server = as_service(&serve);
    assert_eq!(shell.out(&format!("map get /m k --timeout 1m --cluster {address}")).await, "v\n");
}
