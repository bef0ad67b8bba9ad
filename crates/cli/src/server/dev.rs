//! `atomix dev`.

use atomix::resource::Registry;
use atomix::{Address, Cluster, Error};

use crate::args::Dev;
use crate::args::sources::from_environment;
use crate::exit::{Result, failure, note, say};
use crate::process::signals::{ENDINGS, Signals};
use crate::server::admin::Admin;
use crate::server::config::variables::{self, Reader};
use crate::server::logging::Log;
use crate::server::reload::Hangups;
use crate::server::serve::{allow_many_files, set};

/// Runs a cluster until a signal ends it.
pub(crate) async fn run(args: Dev, register: impl FnOnce(Registry) -> Registry) -> Result {
    let mut hangups = Hangups::listen()?;
    variables::warn(Reader::Dev);
    let _log = Log::start(
        from_environment("log").map(|filter| filter.to_string_lossy().into_owned()).as_deref(),
        "warn",
    );
    allow_many_files();
    let mut signals = Signals::to(ENDINGS)?;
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
    loop {
        tokio::select! {
            _ = signals.next() => break,
            () = hangups.next() => note("SIGHUP: `atomix dev` has no files to reload; SIGINT or SIGTERM stops it"),
        }
    }
    signals.interrupt(async { Ok(cluster.shutdown().await?) }).await
}
