//! Reloads a server's settings when it receives SIGHUP.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::{future, io};

use atomix::Limit;
use atomix_service::Service;
use atomix_service::internal::{HTTPS, Origin, TLS, ValidSettings, Values};
use tokio::signal::unix::{self, SignalKind};
use tracing::{error, info, warn};

use crate::etcd::Gateway;
use crate::exit::{Result, failure};
use crate::server::logging::Log;
use crate::signals;

/// This module's log target, which operators use in log filters.
const LOG_TARGET: &str = "atomix_cli::reload";

/// A stream of SIGHUP signals, each of which asks the server to reload.
#[derive(Debug)]
pub(crate) struct ReloadSignals(unix::Signal);

impl ReloadSignals {
    /// Starts listening for SIGHUP, so that the signal no longer terminates the process. This works even
    /// under `nohup`.
    pub(crate) fn listen() -> io::Result<Self> {
        let signals = unix::signal(SignalKind::hangup())?;
        signals::hold_back_hangup(false);
        Ok(ReloadSignals(signals))
    }

    /// Waits for the next SIGHUP. Returns immediately if one arrived since the previous call.
    pub(crate) async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            future::pending().await
        }
    }
}

/// Applies changed settings to a running server.
#[derive(Debug)]
pub(crate) struct Reloader<'a> {
    log: &'a Log,
    origin: Origin,
    /// The settings with which the server started.
    values: Values,
    has_tls: bool,
    has_token: bool,
}

impl<'a> Reloader<'a> {
    pub(crate) fn new(settings: &ValidSettings, log: &'a Log) -> Self {
        let ValidSettings { origin, values, tls, token, .. } = settings;
        Reloader {
            log,
            origin: origin.clone(),
            values: values.clone(),
            has_tls: tls.is_some(),
            has_token: token.is_some(),
        }
    }

    /// Reloads the settings every time SIGHUP arrives.
    pub(crate) async fn reload_at(
        &self,
        service: &Service,
        etcd: Option<&Gateway>,
        mut reload_signals: ReloadSignals,
    ) -> Infallible {
        loop {
            reload_signals.next().await;
            let reloaded = self.reload(service, etcd).await;
            service.replica().gauge_setter()("reload_rejected", reloaded.is_err().into());
            if let Err(failure) = reloaded {
                error!(
                    target: LOG_TARGET,
                    "SIGHUP: nothing was reloaded, so the current settings remain in effect: {failure}"
                );
            }
        }
    }

    async fn reload(&self, service: &Service, etcd: Option<&Gateway>) -> Result {
        let origin = self.origin.clone();
        // Read the files on another thread, so that a slow disk can't block consensus, which runs on this
        // one.
        let loaded = tokio::task::spawn_blocking(move || origin.load()).await.map_err(io::Error::other)?;
        let ValidSettings { tls, https, token, flags, values, warnings, .. } = loaded?;
        for warning in warnings {
            warn!(target: LOG_TARGET, "SIGHUP: {warning}");
        }
        let filter = match self.log.parse(flags.log.as_deref()) {
            Ok(filter) => Some(filter),
            // The server tolerated this invalid filter at startup, so don't let it prevent a reload of the
            // certificates and other settings.
            Err(_) if self.values.get("log") == values.get("log") => None,
            Err(problem) => return Err(failure!("{problem}")),
        };
        let names = self.values.keys().chain(values.keys()).copied();
        let mut changed: BTreeSet<&str> =
            names.filter(|name| self.values.get(name) != values.get(name)).collect();
        let mut reloaded = Vec::new();
        // Replace the TLS files first, so that nothing has changed yet if the server rejects them. The HTTPS
        // files were already validated when the settings were loaded.
        if let Some(files) = tls.clone().filter(|_| self.has_tls) {
            service.replica().replace_tls(files).await?;
            changed.retain(|name| !TLS.contains(name));
            reloaded.push("the certificates");
        }
        if let Some(certificates) = service.certificates() {
            let https = https.filter(|_| self.values.contains_key(HTTPS[0]));
            let has_own = https.is_some();
            let replacing = tokio::task::spawn_blocking(move || certificates.replace(tls, https));
            replacing.await.map_err(io::Error::other)??;
            if has_own {
                changed.retain(|name| !HTTPS.contains(name));
                reloaded.push("the HTTPS certificate");
            }
        }
        if let Some(token) = token.filter(|_| self.has_token) {
            service.replica().replace_token(token)?;
            changed.remove("token-file");
            reloaded.push("the token");
        }
        if let Some(filter) = filter {
            self.log.set(filter);
            changed.remove("log");
            reloaded.push("the log filter");
        }
        service.replica().replace_limits(flags.limits)?;
        changed.retain(|name| !Limit::ALL.iter().any(|limit| limit.name() == *name));
        reloaded.push("the limits");
        if let Some(gateway) = etcd {
            gateway.replace_quota(flags.etcd_quota);
            changed.remove("etcd-quota");
            reloaded.push("the etcd quota");
        }
        info!(target: LOG_TARGET, "SIGHUP: reloaded {}", reloaded.join(", "));
        if !changed.is_empty() {
            warn!(target: LOG_TARGET, "SIGHUP: these changed settings need a restart: {}", Vec::from_iter(changed).join(", "));
        }
        Ok(())
    }
}
