//! `atomix serve`, which runs a single server.

use atomix::resource::Registry;
use atomix_service::Service;
use atomix_service::internal::ValidSettings;
use futures_util::future::OptionFuture;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::etcd;
use crate::exit::Result;
use crate::server::logging::Log;
use crate::server::reload::{ReloadSignals, Reloader};
use crate::server::storages::Storages;
use crate::server::systemd;
use crate::signals;

/// This module's log target, which operators use in log filters.
const LOG_TARGET: &str = "atomix_cli::serve";
/// The value of `OPEN_MAX` on macOS, which reports an unlimited hard limit for open files but may reject a
/// soft limit above this value.
const MACOS_FILES: u64 = 10_240;

/// Runs a server until it is told to stop or fails.
pub(crate) async fn run(
    settings: ValidSettings,
    register: impl FnOnce(Registry) -> Registry,
    storages: Storages<'_>,
) -> Result {
    let reload_signals = ReloadSignals::listen()?;
    let flags = settings.flags.clone();
    let log = Log::start(flags.log.as_deref(), "info", flags.logs_json == Some(true));
    allow_many_files();
    let etcd = etcd::Listener::bind(&flags, settings.tls.is_some())?;
    let data_dir = settings.data_dir.clone();
    let reloader = Reloader::new(&settings, &log);
    let builder = Service::builder(settings.into()).registry(register);
    let extension = systemd::extend_start();
    let mut service = builder.start_over(|path| storages.for_server(path)).await?;
    drop(extension);
    let stopping = service.stopping();
    let replica = service.replica();
    let etcd = etcd.map(|listener| listener.serve(replica, &flags)).transpose()?;
    tracing::info!(target: LOG_TARGET, listen = %replica.address(), data = %data_dir.display(), "serving");
    tokio::select! {
        () = stopping => {}
        _ = signals::parent_ended(flags.exit_with_stdin) => {}
        never = systemd::report(replica, flags.seeds.is_empty()) => match never {},
        never = reloader.reload_at(&service, etcd.as_ref(), reload_signals) => match never {},
    }
    systemd::report_stop().await;
    if replica.status().role == "stopped" {
        let error = replica.failed().await;
        tracing::error!(target: LOG_TARGET, "{error}");
        return Err(error.into());
    }
    tracing::info!(target: LOG_TARGET, "stopping");
    tokio::join!(service.stop_http(), OptionFuture::from(etcd.map(|etcd| etcd.stop())));
    Ok(service.shutdown().await?)
}

/// Raises the open file limit as far as possible, because each client connection needs a file descriptor. The
/// default limit is only low for the sake of programs that use `select`.
pub(crate) fn allow_many_files() {
    let limit = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    // If both attempts fail, the server continues with the current limit.
    if raise(limit.maximum).is_err() && limit.current.is_some_and(|current| current < MACOS_FILES) {
        let _ = raise(Some(MACOS_FILES));
    }
}
