//! Tests settings that are valid, but that would lose data or keep other machines from connecting.

use std::fs;
use std::path::Path;

use atomix_cli::cluster::{free_addresses, until};
use rustix::process::Signal;

use crate::support::namespace;
use crate::support::process::spawn;
use crate::support::run::{WAIT, executable, program};
use crate::support::shell::Shell;

const SERVER: &str = "--listen 127.0.0.1:1 --seeds 127.0.0.1:1";

#[tokio::test]
async fn a_new_data_directory_with_shell_syntax_is_rejected_from_every_source() {
    for (path, syntax) in [("\"/volume\"", "quotes"), ("~ada/data", "`~`"), ("${HOME}/data", "variable")] {
        let mut shell = Shell::new();
        for command in [&format!("serve {SERVER}"), "dev", "restore backup"] {
            shell.run(&format!("{command} --data-dir {path}")).await.check(2, &["--data-dir", syntax]);
        }
        shell.write("etc/a.toml", format!("data-dir = '{path}'"));
        shell.run(&format!("config check etc/a.toml {SERVER}")).await.check(2, &["a.toml:1", syntax]);
        shell.export("ATOMIX_DATA_DIR", path);
        shell.run(&format!("serve {SERVER}")).await.check(2, &["ATOMIX_DATA_DIR", syntax]);
        shell.run(&format!("config check {SERVER} --ephemeral-disk")).await.check(0, &["warning", syntax]);
        assert_eq!(fs::read_dir(shell.path("")).expect("a listing").count(), 1, "only `etc` should exist");
    }
}

#[tokio::test]
async fn a_data_directory_with_shell_syntax_keeps_working_once_it_holds_data() {
    let shell = Shell::new();
    let check = format!("config check {SERVER} --data-dir $DATA");
    fs::create_dir_all(shell.path("$DATA/lost+found")).expect("a directory");
    shell.run(&check).await.check(2, &["variable"]);
    shell.write("$DATA/lock", "");
    shell.run(&check).await.check(0, &["warning", "don't just change the setting"]);

    shell.write("$ETC/a.toml", "data-dir = 'data'");
    let checked = shell.run(&format!("config check $ETC/a.toml {SERVER}")).await;
    assert!(checked.code == Some(0) && !checked.err.contains("variable"), "{checked:?}");
}

/// Starts a server after running `script` in its mount namespace, and returns its log once it is ready.
async fn log_of_server(shell: &Shell, script: &str, options: &str) -> String {
    let address = free_addresses(1).expect("a port").remove(0);
    let line = format!("serve --listen {address} --seeds {address} --voters 1 {options}");
    let mut command = namespace::after(script, &Vec::from_iter(line.split_whitespace()));
    command.current_dir(shell.path(""));
    let server = spawn(command);
    shell.out(&format!("map put /m k v --timeout 1m --cluster {address}")).await;
    server.signal(Signal::KILL);
    server.ended().await.err
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_data_directory_in_memory_gets_a_warning_unless_it_is_ephemeral() {
    let shell = Shell::new();
    for (file_system, options, warns) in [
        ("tmpfs", "--data-dir volume", true),
        ("ramfs", "--data-dir link/new/data", true),
        ("tmpfs", "--data-dir volume --ephemeral-disk", false),
    ] {
        let script = format!("mkdir -p volume; mount -t {file_system} none volume; ln -sfn volume link");
        let log = log_of_server(&shell, &script, options).await;
        assert_eq!(log.contains(&format!("is on a {file_system} file system")), warns, "{options}: {log}");
    }
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_server_on_a_network_address_forms_no_cluster_in_memory() {
    let shell = Shell::new();
    let script = "ip link set lo up; ip address add 192.0.2.1/32 dev lo; mkdir -p volume; \
        mount -t tmpfs none volume; exec \"$0\" \"$@\"";
    for list in ["--seeds 192.0.2.1:8701 --voters 1", "--bootstrap 192.0.2.1:8701"] {
        let mut command = program(Path::new("unshare"), &["-rmn", "sh", "-ec", script]);
        let line = format!("serve --listen 192.0.2.1:8701 --data-dir volume/data {list}");
        command.arg(executable()).args(line.split(' ')).env("ATOMIX_INSECURE", "true");
        command.current_dir(shell.path(""));
        spawn(command).ended().await.check(2, &["tmpfs", "won't form a new cluster", "`ephemeral-disk`"]);
    }
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_host_name_that_resolves_to_loopback_gets_a_warning() {
    let shell = Shell::new();
    shell.write("hosts", "127.0.1.1 node.test admin.test http.test\n");
    let line =
        "serve --listen node.test:0 --admin admin.test:0 --http http.test:0 --seeds node.test:1 --data-dir d";
    let mut command = namespace::after("mount --bind hosts /etc/hosts", &Vec::from_iter(line.split(' ')));
    command.current_dir(shell.path("")).stderr(fs::File::create(shell.path("log")).expect("a file"));
    let _server = spawn(command);
    for host in ["node.test", "admin.test", "http.test"] {
        let warning = format!("{host} resolves to the loopback address 127.0.1.1");
        until(&warning, WAIT, async || shell.read("log").contains(&warning).then_some(()))
            .await
            .expect("logged");
    }
}
