//! `atomix dev`.

use atomix::resource::Registry;
use atomix::{Address, Cluster, Error};

use crate::admin::Admin;
use crate::args::Dev;
use crate::exit::{Result, failure, note, say};
use crate::serve::{allow_many_files, log, set};
use crate::signals::{INTERRUPTS, Listening};

/// Runs a cluster until a signal ends it.
pub(crate) async fn run(args: Dev, register: impl FnOnce(Registry) -> Registry) -> Result {
    let _log = log("warn");
    allow_many_files();
    let mut signals = Listening::to(INTERRUPTS)?;
    let admin = args.admin.as_deref().map(Admin::start).transpose()?;
    let place = args.data_dir.as_ref().map_or("memory".into(), |directory| directory.display().to_string());
    let builder = Cluster::dev(args.servers).port(args.port.unwrap_or(0)).registry(register);
    let starting = async {
        set(builder, args.data_dir, atomix::ClusterBuilder::data_dir).await.map_err(|error| match error {
            Error::CannotListen { .. } => {
                failure!("{error}; stop the process that listens there, or choose another --port")
            }
            error => error.into(),
        })
    };
    let cluster = signals.interrupt(starting).await?;
    if let Some(admin) = admin {
        admin.watch((0..args.servers).filter_map(|server| cluster.replica(server)));
        note(&format!("metrics are at http://{}/metrics", admin.address));
    }
    note(&format!(
        "the cluster is ready, with its data in {place}; Ctrl-C stops it. In another terminal, run:"
    ));
    let addresses = Vec::from_iter(cluster.addresses().iter().map(Address::as_str)).join(",");
    say!("export ATOMIX_CLUSTER={addresses}");
    signals.next().await;
    signals.interrupt(async { Ok(cluster.shutdown().await?) }).await
}
