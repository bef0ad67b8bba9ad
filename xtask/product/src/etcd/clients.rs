//! Runs scripts that use real etcd clients against the gateways. Each script receives the gateways'
//! addresses, and must exit with code 0 if its scenario succeeds.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::sleep;

use super::servers::Servers;
use crate::server;
use crate::task::{Context as _, End, Result};

const POLL: Duration = Duration::from_millis(20);
/// The command with which a script asks for the kill of the leader, and waits for it.
const DISTURB: &str =
    r#"touch "$SIGNALS/asked"; for _ in $(seq 3000); do test -e "$SIGNALS/done" && break; sleep 0.02; done"#;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Scripts for bash. Each takes HOST:PORT,... and may run the command in the variable DISTURB
    #[arg(required = true)]
    scripts: Vec<PathBuf>,
    /// Use TLS with client certificates, which the variables ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY
    /// name
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    options: server::Options,
}

pub(super) async fn run(arguments: &Arguments) -> Result<End> {
    let executable = arguments.options.executable()?;
    for script in &arguments.scripts {
        let folder = tempfile::tempdir()?;
        let mut servers = Servers::new(&executable, 3, &[])?;
        let mut command = Command::new("bash");
        if arguments.tls {
            command.envs(
                ["ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"]
                    .into_iter()
                    .zip(servers.use_tls(folder.path())?),
            );
        }
        command
            .arg(script)
            .arg(servers.addresses.join(","))
            .env("DISTURB", DISTURB)
            .env("SIGNALS", folder.path());
        let ended = run_script(&mut servers, command, folder.path()).await;
        let killed = server::stop(servers.cluster, ended).await.context(script.display())?;
        let tls = if arguments.tls { " over TLS" } else { "" };
        let kill =
            killed.map_or(String::new(), |server| format!("; server {} was killed as leader", server + 1));
        println!("etcd clients: {} passes on three servers{tls}{kill}", script.display());
    }
    Ok(End::Passed)
}

/// Returns the server that was killed, if the script has asked for that.
async fn run_script(servers: &mut Servers, mut command: Command, signals: &Path) -> Result<Option<usize>> {
    servers.start_all().await?;
    let mut script = command.stdin(Stdio::null()).kill_on_drop(true).spawn().context("bash")?;
    let mut killed = None;
    loop {
        if let Some(status) = script.try_wait()? {
            ensure!(status.success(), "it has failed ({status})");
            return Ok(killed);
        }
        if killed.is_none() && signals.join("asked").exists() {
            let leader = servers.leader().await?;
            servers.cluster.kill(leader).await?;
            killed = Some(leader);
            std::fs::write(signals.join("done"), "")?;
        }
        sleep(POLL).await;
    }
}
