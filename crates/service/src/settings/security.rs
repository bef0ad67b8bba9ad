//! Checks the cluster's TLS settings, and refuses network addresses that have no TLS.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::{Path, PathBuf};

use atomix::ConfiguredBy;
use atomix::tls::{TlsError, TlsFiles, TlsTransport};

use super::data_dir::may_hold_data;
use super::flags::Flags;
use super::layers::Layers;
use crate::error::{Result, invalid};
use crate::http::{LOG_TARGET, plain_transport};

/// The names of the settings that configure the cluster's TLS.
pub const TLS: [&str; 4] = ["tls-ca", "tls-cert", "tls-key", "tls-ca-key"];

/// Returns the default of `tls-ca`, which is the file that `atomix cert init` writes next to the CA's key.
#[must_use]
pub fn ca_beside(key: &Path) -> PathBuf {
    key.with_file_name("ca.pem")
}

fn is_exposed(address: SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// Checks the listener of a gateway whose cluster doesn't use TLS. If other machines can reach the listener,
/// this function fails, or only logs a warning if `insecure` is set.
pub fn check_exposure(listener: &TcpListener, api: &str, flags: &Flags) -> Result {
    let address = listener.local_addr()?;
    if is_exposed(address) && !flags.insecure {
        return Err(invalid!("{}", flags.exposure_error(&format!("{api} at {address}"))));
    }
    warn_of_exposure(listener, api)
}

/// Logs a warning if other machines can reach the listener of a gateway whose cluster doesn't use TLS.
pub fn warn_of_exposure(listener: &TcpListener, api: &str) -> Result {
    let address = listener.local_addr()?;
    if is_exposed(address) {
        tracing::warn!(
            target: LOG_TARGET,
            "this server serves {api} at {address} for a cluster without TLS, so any process that can \
             reach it can read, change and delete all data: set up TLS, or listen only on loopback"
        );
    }
    Ok(())
}

impl Flags {
    fn exposure_error(&self, address: &str) -> String {
        if self.require_auth {
            let advice = "set `tls-ca-key`, or `tls-ca`, `tls-cert` and `tls-key`, or listen on loopback";
            return format!("authentication is required, but {address} has no TLS: {advice}");
        }
        let has_data = self.data_dir.as_deref().is_some_and(may_hold_data);
        ConfiguredBy::Settings
            .exposure_error(address, has_data || self.expect_cluster || !self.join.is_empty())
    }

    /// Returns the hosts that a self-issued certificate must cover.
    ///
    /// The server would add some of them itself, but the `http` address has a separate certificate, because
    /// it starts listening first.
    fn hosts(&self) -> impl Iterator<Item = &String> {
        let own = [&self.listen, &self.advertise, &self.http, &self.etcd_listen, &self.etcd_advertise];
        own.into_iter().flatten().chain(&self.seeds).chain(&self.bootstrap).chain(&self.join)
    }
}

impl Layers {
    /// Checks the addresses of a server without TLS, and returns whether other machines can reach one of
    /// them.
    ///
    /// A host name that doesn't resolve here passes, because the server checks each address again once it is
    /// listening. For an embedded server, that is the only check, because its application can still configure
    /// TLS or call `insecure` on the builder.
    pub(super) fn check_open_addresses(&self, settings: &Flags) -> Result<bool> {
        if self.origin.line.is_none() {
            return Ok(false);
        }
        // A listener binds the first address that its host name resolves to.
        let resolve = |address: &String| address.to_socket_addrs().ok()?.next();
        let open =
            [("listen", &settings.listen), ("http", &settings.http), ("etcd-listen", &settings.etcd_listen)]
                .into_iter()
                .filter_map(|(name, address)| Some((name, address.as_ref()?)))
                .find(|(_, address)| resolve(address).is_some_and(is_exposed));
        match open {
            Some((name, address)) if !settings.insecure => {
                let names = if settings.require_auth { &["require-auth", name][..] } else { &[name] };
                Err(self.refuse(names, &settings.exposure_error(address)))
            }
            open => Ok(open.is_some()),
        }
    }

    /// Checks the cluster's TLS settings, and returns its files. `own` is the server's advertised address.
    pub(super) fn tls(&self, settings: &Flags, own: &str) -> Result<Option<TlsFiles>> {
        if settings.insecure && settings.require_auth {
            let problem = "`insecure` allows what `require-auth` forbids: remove one of them";
            return Err(self.refuse(&["insecure", "require-auth"], problem));
        }
        let paths = [&settings.tls_ca, &settings.tls_cert, &settings.tls_key];
        match (paths, &settings.tls_ca_key) {
            ([None, None, None], None) => Ok(None),
            ([ca, None, None], Some(key)) => {
                let files = TlsFiles::new(ca.clone().unwrap_or_else(|| ca_beside(key))).ca_key(key);
                let hosts = settings.hosts().flat_map(|list| list.split(','));
                // Only `http-host` can be invalid. An address with a zone, for example, is simply left out.
                let hosts = hosts.filter(|address| is_certifiable(address));
                let files =
                    hosts.chain(settings.http_host.iter().map(String::as_str)).fold(files, TlsFiles::host);
                self.open(&files, settings)?;
                Ok(Some(files))
            }
            (_, Some(_)) => {
                let problem = "with `tls-ca-key`, the server issues its own certificate: remove either that \
                    setting, or `tls-cert` and `tls-key`";
                Err(self.refuse(&TLS[1..], problem))
            }
            ([Some(ca), Some(certificate), Some(key)], None) => {
                let files = TlsFiles::new(ca).identity(certificate, key);
                self.check_names(&self.open(&files, settings)?.server_names(), own)?;
                Ok(Some(files))
            }
            ([Some(_), None, None], None) => {
                let problem = "`tls-cert` is missing: set it and `tls-key`, or set `tls-ca-key` to let the \
                    server issue its own certificate";
                Err(self.refuse(&TLS, problem))
            }
            _ => Err(self.missing(TLS[paths.iter().take_while(|path| path.is_some()).count()], &TLS)),
        }
    }

    /// Reads and validates the files. An error starts with the source of the setting that is at fault.
    fn open(&self, files: &TlsFiles, settings: &Flags) -> Result<TlsTransport> {
        TlsTransport::new(plain_transport()?, files.clone()).map_err(|error| {
            let paths = [&settings.tls_ca, &settings.tls_cert, &settings.tls_key, &settings.tls_ca_key];
            let is_meant = |path: &PathBuf| {
                matches!(&error, TlsError::File { file, .. } if file.ends_with(&*path.to_string_lossy()))
            };
            let meant = TLS.into_iter().zip(paths).filter(|(_, path)| path.as_ref().is_some_and(is_meant));
            match &Vec::from_iter(meant.map(|(name, _)| name))[..] {
                [] => self.refuse(&TLS, &error.to_string()),
                meant => self.refuse(meant, &error.to_string()),
            }
        })
    }

    fn check_names(&self, names: &[String], own: &str) -> Result {
        if names.iter().any(|name| name.eq_ignore_ascii_case(own) || name.parse::<u64>().is_ok()) {
            return Ok(());
        }
        let problem = match &*names.join(", ") {
            "" => "for a client, not for a server".into(),
            names => format!("valid for {names}, but doesn't include the advertised address or a server ID"),
        };
        let mut advice = format!("issue one with `atomix cert server {own}`");
        if names.is_empty() {
            advice += ", or unset the ATOMIX_TLS_* variables if they hold your own client credentials";
        }
        Err(self.refuse(&["tls-cert"], &format!("the certificate is {problem}: {advice}")))
    }
}

/// Returns whether the host of a `HOST:PORT` can appear in a certificate.
fn is_certifiable(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    atomix::tls::rustls::pki_types::ServerName::try_from(host).is_ok()
}
