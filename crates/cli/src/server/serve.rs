//! `atomix serve`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use atomix::resource::Registry;
use atomix::resource::limits::COMMAND_BYTES_MAX;
use atomix::tls::TlsFiles;
use atomix::{Address, Error, Replica, ReplicaBuilder, parse_addresses};
use atomix_http::server::ConnectionLimits;
use atomix_http::{Gateway, GatewayBuilder, Limits};
use futures_util::future::OptionFuture;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::lookup_host;

use crate::args::Settings;
use crate::etcd;
use crate::exit::Result;
use crate::process::signals::{self, ENDINGS, Signals};
use crate::server::admin::{Admin, Health};
use crate::server::config::ValidSettings;
use crate::server::http::{self, Certificates, Http};
use crate::server::logging::Log;
use crate::server::reload::{Hangups, Reloader};

/// The name of this module in the log, by which operators filter.
const LOG_TARGET: &str = "atomix_cli::serve";

/// Longest time of a clean end, which needs the rest of the cluster.
const SHUTDOWN: Duration = Duration::from_secs(5);

/// Runs a server until a signal ends it, or until it can't continue.
pub(crate) async fn run(
    ValidSettings { listen, data_dir, tls, https, token, settings: args, origin, values, .. }: ValidSettings,
    register: impl FnOnce(Registry) -> Registry,
    store: impl FnOnce(ReplicaBuilder, &Path) -> Result<ReplicaBuilder>,
) -> Result {
    let hangups = Hangups::listen()?;
    let log = Log::start(args.log.as_deref(), "info");
    let has_tls = tls.is_some();
    let has_token = token.is_some();
    allow_many_files();
    let health = Health::new();
    let _admin = args.admin.as_deref().map(|address| Admin::start(address, &health)).transpose()?;
    let (http, certificates) = start_http(&args, tls.clone(), https, &health)?.unzip();
    let certificates = certificates.flatten();
    let etcd = etcd::Listener::bind(&args, has_tls)?;
    warn_of_wildcard(args.advertise.as_ref().unwrap_or(&listen));
    let builder = store(Replica::builder(listen).registry(register), &data_dir)?;
    let builder = set(builder, tls, ReplicaBuilder::tls);
    let builder = configure(set(builder, token, ReplicaBuilder::token), &args);
    let replica = if args.join.is_empty() {
        // A slow resolver must not delay the start.
        tokio::spawn(warn_of_aliases(parse_addresses(&args.bootstrap)?));
        builder.bootstrap(args.bootstrap.iter().map(String::as_str)).await?
    } else {
        builder.join(args.join.iter().map(String::as_str)).await?
    };
    if let Some(http) = &http {
        let gateway = gateway(&replica, &args);
        http.open(gateway.clone(), gateway.router());
    }
    let etcd = etcd.map(|listener| listener.serve(&replica, &args)).transpose()?;
    health.watch([&replica]);
    let mut endings = Signals::to(ENDINGS)?;
    tracing::info!(target: LOG_TARGET, listen = %replica.address(), data = %data_dir.display(), "serving");
    let result = {
        let reloader =
            Reloader { replica: &replica, log: &log, origin, values, has_tls, has_token, certificates };
        let mut end = pin!(async {
            tokio::select! {
                _ = endings.next() => {}
                _ = signals::parent_ended(args.exit_with_stdin) => {}
                never = reloader.reload_at(hangups) => match never {},
            }
        });
        let result = tokio::select! {
            error = replica.failed() => Err(error),
            () = &mut end => Ok(()),
        };
        match result {
            // The server has logged the cause, and reports it in its status until the process ends.
            Err(Error::DiskFailed(_)) => end.await,
            Err(error) => {
                tracing::error!(target: LOG_TARGET, "{error}");
                return Err(error.into());
            }
            Ok(()) => {}
        }
        result
    };
    tracing::info!(target: LOG_TARGET, "stopping");
    tokio::join!(OptionFuture::from(http.map(Http::stop)), OptionFuture::from(etcd.map(|etcd| etcd.stop())));
    Ok(tokio::time::timeout(SHUTDOWN, replica.shutdown()).await.unwrap_or_else(|_| {
        tracing::warn!(target: LOG_TARGET, "the server did not stop in {} s: it ends without a hand-over", SHUTDOWN.as_secs());
        result
    })?)
}

/// Listens at the HTTP address, if there is one. It answers probes while the server recovers.
fn start_http(
    args: &Settings,
    tls: Option<TlsFiles>,
    https: Option<http::Identity>,
    health: &Arc<Health>,
) -> Result<Option<(Http, Option<Certificates>)>> {
    let Some(address) = &args.http else { return Ok(None) };
    let listener = http::bind(address)?;
    if tls.is_none() {
        http::check_exposure(&listener, "the HTTP API", args.require_auth)?;
    }
    // A program with its own recorder serves its metrics itself.
    _ = health.record();
    let certificates = Certificates::open(tls, https)?;
    Ok(Some((Http::start(listener, certificates.as_ref(), health)?, certificates)))
}

fn gateway(replica: &Replica, args: &Settings) -> Gateway {
    // Each caller and each session takes up to two descriptors: both ends of a connection to this server.
    let most = ConnectionLimits::default().usable_connections() / 2;
    let mut limits = Limits::default();
    limits.callers = limits.callers.min(most);
    limits.sessions = limits.sessions.min(most);
    let builder = Gateway::builder(&replica.atomix()).limits(limits);
    let hosts = [&args.http, &args.listen, &args.advertise].into_iter().flatten().chain(&args.http_host);
    hosts.map(String::as_str).fold(builder, GatewayBuilder::host).build()
}

fn warn_of_wildcard(advertised: &str) {
    if advertised.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
        tracing::warn!(target: LOG_TARGET, "other machines can't reach this server at {advertised}: use --advertise with its address");
    }
}

/// Warns if `bootstrap` lists a server under two names. The servers would wait for the second one for ever.
async fn warn_of_aliases(listed: Vec<Address>) {
    let mut names = BTreeMap::new();
    for name in &listed {
        let sockets = Vec::from_iter(lookup_host(name.as_str()).await.into_iter().flatten());
        if let Some(other) = sockets.iter().find_map(|socket| names.get(socket)) {
            tracing::warn!(target: LOG_TARGET, "`bootstrap` lists {other} and {name}, which lead to the same server: list each server once, by its advertised address, or no cluster forms");
        }
        names.extend(sockets.into_iter().map(|socket| (socket, name)));
    }
}

fn configure(builder: ReplicaBuilder, args: &Settings) -> ReplicaBuilder {
    let (shortest, longest) = args.election_timeout;
    let builder = builder.heartbeat(args.heartbeat).election_timeout(shortest, longest);
    let builder = set(builder, args.advertise.as_deref(), ReplicaBuilder::advertise);
    let builder = set(builder, args.lease, ReplicaBuilder::lease_reads);
    let builder = set(builder, args.longest_session_timeout, ReplicaBuilder::longest_session_timeout);
    let builder = set(builder, args.reader_session_timeout, ReplicaBuilder::reader_session_timeout);
    let builder = set(builder, args.hold_upgrades, ReplicaBuilder::hold_upgrades);
    let builder = set(builder, args.compare_interval, ReplicaBuilder::compare_interval);
    let builder = set(builder, args.snapshot_log_bytes, ReplicaBuilder::snapshot_log_bytes);
    let builder = set(builder, args.segment_bytes, ReplicaBuilder::segment_bytes);
    let for_etcd = args.etcd_listen.is_some().then_some(COMMAND_BYTES_MAX);
    let builder = set(builder, args.max_command_bytes.or(for_etcd), ReplicaBuilder::command_bytes);
    let builder = set(builder, args.wanted, ReplicaBuilder::member_kind);
    let builder = set(builder, args.priority, ReplicaBuilder::priority);
    let superusers = args.superuser.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
    let builder = superusers.fold(builder, ReplicaBuilder::superuser);
    let builder = args.limits.iter().fold(builder, |builder, (limit, most)| builder.limit(*limit, *most));
    if args.require_auth { builder.require_auth() } else { builder }
}

/// Applies a setting if it is given.
pub(crate) fn set<B, T>(builder: B, value: Option<T>, apply: impl Fn(B, T) -> B) -> B {
    match value {
        Some(value) => apply(builder, value),
        None => builder,
    }
}

/// Raises the limit of open files, since each client takes one. The default limit suits programs that use
/// `select`.
pub(crate) fn allow_many_files() {
    let limit = getrlimit(Resource::Nofile);
    // If the system refuses, the server continues with the present limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}
