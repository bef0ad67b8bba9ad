//! `atomix dev`, which runs a whole cluster in one process for development.

use std::net::TcpListener;
use std::sync::Arc;

use atomix::guests::Reception;
use atomix::resource::Registry;
use atomix::{Address, Cluster, Error};
use atomix_http::{Controls, Gateway, GatewayBuilder};
use atomix_service::internal::sources::from_environment;
use atomix_service::internal::variables::Reader;
use atomix_service::internal::{Admin, Health, Http, bind, set, warn_of_exposure};

use crate::args::Dev;
use crate::exit::{Result, failure, note, say};
use crate::output::warnings::warn_of_variables;
use crate::server::config::check_data_dir_flag;
use crate::server::logging::Log;
use crate::server::reload::ReloadSignals;
use crate::server::serve::allow_many_files;
use crate::signals::{SHUTDOWN_SIGNALS, Signals};

/// The default address of the HTTP API. If it is in use, a free port is chosen instead.
const HTTP: &str = "127.0.0.1:8700";

/// Runs a cluster until the process receives SIGINT or SIGTERM.
pub(crate) async fn run(args: Dev, register: impl FnOnce(Registry) -> Registry) -> Result {
    let mut reload_signals = ReloadSignals::listen()?;
    warn_of_variables(Reader::Dev);
    args.data_dir.as_deref().map(check_data_dir_flag).transpose()?;
    let _log = Log::start(
        from_environment("log").map(|filter| filter.to_string_lossy().into_owned()).as_deref(),
        "warn",
        false,
    );
    allow_many_files();
    let mut signals = Signals::to(SHUTDOWN_SIGNALS)?;
    let health = Health::new();
    let admin = args.admin.as_deref().map(|address| Admin::start(address, &health)).transpose()?;
    let listener = args.http.as_deref().map(bind).transpose()?;
    if !args.no_http {
        // Ignore the result, because an application with its own metrics recorder serves the metrics itself.
        _ = Health::record();
    }
    let place = args.data_dir.as_ref().map_or("memory".into(), |directory| directory.display().to_string());
    let builder = Cluster::dev(args.servers).port(args.port.unwrap_or(0)).registry(register);
    let starting = async {
        set(builder, args.data_dir.clone(), atomix::ClusterBuilder::data_dir).await.map_err(|error| {
            match error {
                Error::CannotListen { .. } => {
                    failure!("{error}; stop the process that is using that port, or choose another --port")
                }
                error => error.into(),
            }
        })
    };
    let cluster = signals.interrupt(starting).await?;
    let addresses = Vec::from_iter(cluster.addresses().iter().map(Address::as_str)).join(",");
    let reception = Reception::new(cluster.client_builder(), cluster.addresses())?;
    let controls = Controls::new(cluster);
    health.watch_controlled(controls.clone());
    let gateway = Gateway::builder(reception).controls(controls.clone());
    let http = if args.no_http { None } else { Some(serve_http(&args, listener, gateway, &health)?) };
    if let Some(admin) = &admin {
        note(&format!("metrics are at http://{}/metrics", admin.address));
    }
    note(&format!(
        "the cluster is ready and stores its data in {place}. Press Ctrl-C to stop it. In another \
         terminal, run:"
    ));
    say!("export ATOMIX_CLUSTER={addresses}");
    loop {
        tokio::select! {
            _ = signals.next() => break,
            () = reload_signals.next() => {
                note("SIGHUP: `atomix dev` has no files to reload; to stop it, press Ctrl-C or send SIGTERM");
            }
        }
    }
    let stopping = async {
        if let Some(http) = http {
            http.stop().await;
        }
        Ok(controls.shutdown().await?)
    };
    signals.interrupt(stopping).await
}

/// Serves the HTTP API and the dashboard. `listener` is the socket for `--http`, if that flag was given.
fn serve_http(
    args: &Dev,
    listener: Option<TcpListener>,
    gateway: GatewayBuilder,
    health: &Arc<Health>,
) -> Result<Http> {
    // Fall back to a free port if the default is taken, either by one of the servers that we just started or
    // by another `atomix dev`.
    let listener = match listener {
        Some(listener) => listener,
        None => TcpListener::bind(HTTP).or_else(|_| TcpListener::bind("127.0.0.1:0"))?,
    };
    warn_of_exposure(&listener, "the HTTP API")?;
    let hosts = args.http.iter().chain(&args.http_host).map(String::as_str);
    let gateway = hosts.fold(gateway, GatewayBuilder::host).insecure().build();
    let http = Http::start(listener, None, health)?;
    http.open(gateway.clone(), gateway.router());
    // Print this to standard error, because scripts expect exactly one line on standard output.
    note(&format!("the dashboard is at {0}/; for the HTTP API: export ATOMIX_URL={0}", http.url()));
    Ok(http)
}
