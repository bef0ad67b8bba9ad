//! Starts a service from its settings.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use atomix::resource::Registry;
use atomix::resource::limits::COMMAND_BYTES_MAX;
use atomix::tls::TlsFiles;
use atomix::{Address, ConfiguredBy, Replica, ReplicaBuilder, Storage, parse_addresses};
use atomix_http::server::ConnectionLimits;
use atomix_http::{Gateway, GatewayBuilder, Limits};
use tokio::net::lookup_host;
use tokio::task::spawn_blocking;

use crate::admin::Admin;
use crate::error::Result;
use crate::health::{Health, wildcard_advice};
use crate::http::{self, Certificates, Http};
use crate::service::LOG_TARGET;
use crate::settings::check::ValidSettings;
use crate::settings::data_dir::memory_warning;
use crate::settings::flags::Flags;
use crate::settings::security::check_exposure;
use crate::{Service, ServiceError, Settings};

/// Configures the parts of a [`Service`] that don't come from its [`Settings`], and starts it.
///
/// Create a builder with [`Service::builder`].
#[must_use]
pub struct ServiceBuilder {
    settings: Box<ValidSettings>,
    replica: ReplicaBuilder,
    storage: Option<Box<dyn Storage>>,
}

impl ServiceBuilder {
    pub(crate) fn new(Settings(settings): Settings) -> Self {
        let replica = set(Replica::builder(&settings.listen), settings.tls.clone(), ReplicaBuilder::tls);
        let replica = configure(set(replica, settings.token.clone(), ReplicaBuilder::token), &settings.flags);
        ServiceBuilder { settings, replica, storage: None }
    }

    /// Registers custom resource types in addition to the built-in ones.
    ///
    /// You should register the same types on every instance.
    pub fn registry(self, add: impl FnOnce(Registry) -> Registry) -> Self {
        self.replica(|replica| replica.registry(add))
    }

    /// Allows the server to listen on non-loopback addresses without TLS, as the `insecure` setting does.
    ///
    /// **Any process that can reach the server can then read, change and delete all data.**
    pub fn insecure(mut self) -> Self {
        self.settings.flags.insecure = true;
        self.replica(ReplicaBuilder::insecure)
    }

    /// Makes the server use a custom storage instead of the default files in its data directory.
    ///
    /// You should open the storage at [`Settings::data_dir`].
    pub fn storage(mut self, storage: Box<dyn Storage>) -> Self {
        self.storage = Some(storage);
        self
    }

    /// Customizes the underlying replica with a closure.
    ///
    /// Use this method for options that have no corresponding setting, such as the
    /// [session timeout](ReplicaBuilder::session_timeout) of the replica's client. Anything that the closure
    /// sets overrides the settings from the file and the environment.
    pub fn replica(mut self, change: impl FnOnce(ReplicaBuilder) -> ReplicaBuilder) -> Self {
        self.replica = change(self.replica);
        self
    }

    /// Starts the replica, and listens on the `admin` and `http` addresses if they are configured.
    ///
    /// This method returns once the server has loaded its data and is listening. The `admin` and `http`
    /// addresses already respond to health checks while the data is loading.
    ///
    /// The method also installs a recorder for the `metrics` crate, unless your application already installed
    /// one.
    ///
    /// # Errors
    /// Fails if the data directory can't be used, or if the server can't listen on one of its addresses. Also
    /// fails if it would listen on a non-loopback address without TLS, unless it is
    /// [`insecure`](Self::insecure).
    pub async fn start(mut self) -> Result<Service, ServiceError> {
        let storage = self.storage.take();
        Box::pin(self.start_over(|_| Ok(storage))).await
    }

    /// Starts the service with a storage that the `open` closure provides.
    ///
    /// This method behaves like [`ServiceBuilder::start`], but opens the storage only after health checks and
    /// the metrics recorder are running.
    #[doc(hidden)]
    pub async fn start_over<E: From<ServiceError> + From<atomix::Error>>(
        self,
        open: impl FnOnce(&Path) -> Result<Option<Box<dyn Storage>>, E>,
    ) -> Result<Service, E> {
        let ServiceBuilder { settings, replica, .. } = self;
        let ValidSettings { listen, data_dir, tls, https, flags, origin, .. } = *settings;
        let health = Health::new();
        if origin.line.is_none() {
            // An embedded server always installs the recorder if it can, because the application may serve
            // `/metrics` through `Service::metrics_route`.
            _ = Health::record();
        }
        let admin = flags.admin.as_deref().map(|address| Admin::start(address, &health)).transpose()?;
        let (http, certificates) = start_http(&flags, tls, https, &health)?.unzip();
        warn_of_wildcard(flags.advertise.as_ref().unwrap_or(&listen));
        if !flags.ephemeral_disk {
            warn_of_data_in_memory(data_dir.clone()).await;
        }
        let replica = match open(&data_dir)? {
            Some(storage) => replica.storage(storage).storage_dir(data_dir),
            None => replica.data_dir(data_dir),
        };
        let replica = if !flags.seeds.is_empty() {
            replica.start(&flags.seeds).await?
        } else if flags.join.is_empty() {
            // Check in the background, so that slow DNS lookups don't delay startup.
            tokio::spawn(warn_of_aliases(parse_addresses(&flags.bootstrap)?));
            replica.bootstrap(&flags.bootstrap).await?
        } else {
            replica.join(&flags.join).await?
        };
        if let Some(http) = &http {
            let gateway = gateway(&replica, &flags);
            http.open(gateway.clone(), gateway.router());
            http.report_certificate(&replica);
        }
        health.watch(&replica);
        Ok(Service {
            replica,
            health,
            http,
            certificates: certificates.flatten(),
            _admin: admin,
            signal_task: Default::default(),
        })
    }
}

impl fmt::Debug for ServiceBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceBuilder").field("replica", &self.replica).finish_non_exhaustive()
    }
}

/// Starts listening on the `http` address, if one is configured, so that health checks get a response while
/// the server loads its data.
fn start_http(
    args: &Flags,
    tls: Option<TlsFiles>,
    https: Option<http::Identity>,
    health: &Arc<Health>,
) -> Result<Option<(Http, Option<Certificates>)>> {
    let Some(address) = &args.http else { return Ok(None) };
    let listener = http::bind(address)?;
    if tls.is_none() {
        check_exposure(&listener, "the HTTP API", args)?;
    }
    // Ignore the error. An application that installed its own recorder serves its metrics itself.
    _ = Health::record();
    let certificates = Certificates::open(tls, https)?;
    Ok(Some((Http::start(listener, certificates.as_ref(), health)?, certificates)))
}

fn gateway(replica: &Replica, args: &Flags) -> Gateway {
    // Each caller uses up to two file descriptors, one for each end of its connection to this server.
    let max = ConnectionLimits::default().usable_connections() / 2;
    let mut limits = Limits::default();
    limits.callers = limits.callers.min(max);
    // `start_http` has checked the listener's address, so only a proxy that the operator put on this machine
    // can bring in other callers.
    let builder = Gateway::builder(&replica.atomix()).limits(limits).insecure();
    let hosts = [&args.http, &args.listen, &args.advertise].into_iter().flatten().chain(&args.http_host);
    hosts.map(String::as_str).fold(builder, GatewayBuilder::host).build()
}

fn warn_of_wildcard(advertised: &str) {
    if let Some(advice) = wildcard_advice(advertised) {
        tracing::warn!(target: LOG_TARGET, "{advice}");
    }
}

async fn warn_of_data_in_memory(data_dir: PathBuf) {
    // A slow file system must not block the application's runtime.
    if let Ok(Some(warning)) = spawn_blocking(move || memory_warning(&data_dir)).await {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
}

/// Warns if `bootstrap` lists the same server under two names, in which case the cluster would wait forever
/// for the second one.
async fn warn_of_aliases(listed: Vec<Address>) {
    let mut names = BTreeMap::new();
    for name in &listed {
        let sockets = Vec::from_iter(lookup_host(name.as_str()).await.into_iter().flatten());
        if let Some(other) = sockets.iter().find_map(|socket| names.get(socket)) {
            tracing::warn!(target: LOG_TARGET, "`bootstrap` lists {other} and {name}, which refer to the \
                 same server, so the cluster can't form: list each server once, by its advertised address");
        }
        names.extend(sockets.into_iter().map(|socket| (socket, name)));
    }
}

pub(crate) fn configure(builder: ReplicaBuilder, args: &Flags) -> ReplicaBuilder {
    let (shortest, longest) = args.election_timeout;
    let builder = builder.heartbeat(args.heartbeat).election_timeout(shortest, longest);
    let builder = set(builder, args.advertise.as_deref(), ReplicaBuilder::advertise);
    let builder = set(builder, args.lease, ReplicaBuilder::lease_reads);
    let builder = set(builder, args.longest_session_timeout, ReplicaBuilder::longest_session_timeout);
    let builder = set(builder, args.reader_session_timeout, ReplicaBuilder::reader_session_timeout);
    let builder = set(builder, args.hold_upgrades, ReplicaBuilder::hold_upgrades);
    let builder = set(builder, args.compare_interval, ReplicaBuilder::compare_interval);
    let builder = set(builder, args.socket_threads.map(usize::from), ReplicaBuilder::socket_threads);
    let builder = set(builder, args.snapshot_log_bytes, ReplicaBuilder::snapshot_log_bytes);
    let builder = set(builder, args.segment_bytes, ReplicaBuilder::segment_bytes);
    let for_etcd = args.etcd_listen.is_some().then_some(COMMAND_BYTES_MAX);
    let builder = set(builder, args.max_command_bytes.or(for_etcd), ReplicaBuilder::command_bytes);
    let builder = set(builder, args.wanted, ReplicaBuilder::member_kind);
    let builder = set(builder, args.priority, ReplicaBuilder::priority);
    let builder = set(builder, args.voters.map(usize::from), ReplicaBuilder::voters);
    // The etcd gateway reads from its own server's copy of the data, and reserve members have no copy. If the
    // gateway is enabled, the default is therefore to make all non-voters standbys.
    let all = args.etcd_listen.is_some().then_some(usize::MAX);
    let builder = set(builder, args.standbys.or(all), ReplicaBuilder::standbys);
    let builder = set(builder, args.hand_over_timeout, ReplicaBuilder::hand_over_timeout);
    let builder = set(builder, args.zone.as_deref().map(str::trim), ReplicaBuilder::zone);
    let builder = set(builder, args.replace_after, ReplicaBuilder::replace_after);
    let builder = if args.expect_cluster { builder.expect_cluster() } else { builder };
    let builder = set(builder, args.cluster_name.as_deref(), ReplicaBuilder::cluster_name);
    let builder = if args.ephemeral_disk { builder.ephemeral_disk(true) } else { builder };
    let builder = builder.mixed_disks(args.mixed_disks);
    let superusers = args.superuser.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
    let builder = superusers.fold(builder, ReplicaBuilder::superuser);
    let builder = args.limits.iter().fold(builder, |builder, (limit, max)| builder.limit(*limit, *max));
    let builder = builder.configured_by(ConfiguredBy::Settings);
    let builder = if args.insecure { builder.insecure() } else { builder };
    if args.require_auth { builder.require_auth() } else { builder }
}

/// Calls `apply` to set an option on a builder if `value` is `Some`. Otherwise, returns the builder
/// unchanged.
pub fn set<B, T>(builder: B, value: Option<T>, apply: impl Fn(B, T) -> B) -> B {
    match value {
        Some(value) => apply(builder, value),
        None => builder,
    }
}
