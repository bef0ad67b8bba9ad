//! Checks for missing and conflicting settings, without listening or opening the storage.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use atomix::tls::{Https, TlsError, TlsFiles, TlsTransport};
use atomix::{AccessToken, Replica, parse_addresses};

use super::data_dir::DataDirectory;
use super::flags::Flags;
use super::layers::{Layers, Origin, Setting, Values};
use super::sources::{self, variable};
use crate::ServiceError;
use crate::builder::configure;
use crate::error::Result;
use crate::http::{Identity, plain_transport};

/// The settings for joining an existing cluster, which conflict with `bootstrap`.
pub(super) const FOR_JOINING: [&str; 3] = ["join", "as", "priority"];
/// The settings that require `seeds`.
pub(super) const FOR_SEEDS: [&str; 8] = [
    "voters",
    "standbys",
    "hand-over-timeout",
    "zone",
    "replace-after",
    "expect-cluster",
    "ephemeral-disk",
    "mixed-disks",
];
/// The names of the settings that configure a separate certificate for the `http` address.
pub const HTTPS: [&str; 2] = ["http-cert", "http-key"];
/// The TLS settings of the etcd gateway. The first two configure its certificate, and the last two configure
/// how it identifies clients.
const ETCD_TLS: [&str; 4] = ["etcd-cert", "etcd-key", "etcd-client-ca", "etcd-default-client"];
/// The maximum number of servers that can form a cluster together.
const VOTERS: usize = 7;
/// The minimum session timeout that a server allows.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_millis(200);
/// If a size has no unit and is below this threshold, the user probably meant megabytes or gigabytes.
const PLAUSIBLE_BYTES: u64 = 1 << 20;

/// A complete and consistent set of settings that a server can start with.
#[derive(Debug)]
pub struct ValidSettings {
    pub(crate) listen: String,
    /// The server's data directory.
    pub data_dir: PathBuf,
    /// The cluster's TLS files.
    pub tls: Option<TlsFiles>,
    /// The certificate and key files for the `http` address.
    pub https: Option<Identity>,
    /// The server's access token.
    pub token: Option<AccessToken>,
    /// The parsed values of all settings.
    pub flags: Flags,
    /// Where the settings came from.
    pub origin: Origin,
    /// The unparsed values of the settings that were specified.
    pub values: Values,
    /// Whether other machines can connect to the server without TLS.
    pub is_open: bool,
    /// Warnings about values that are valid but are probably mistakes.
    pub warnings: Vec<String>,
}

impl Layers {
    /// Checks that all required settings are present and that the settings don't conflict with each other.
    pub fn check(&self) -> Result<ValidSettings> {
        let settings = self.parse()?;
        let listen = settings.listen.clone().ok_or_else(|| self.missing("listen", &[]))?;
        let data_dir = settings.data_dir.clone().ok_or_else(|| self.missing("data-dir", &[]))?;
        let own = settings.advertise.as_ref().unwrap_or(&listen);
        if settings.seeds.is_empty() {
            self.check_lists(&settings, own)?;
        } else {
            self.check_seeds(&settings)?;
        }
        self.check_times(&settings)?;
        let https = self.http(&settings)?;
        let tls = self.tls(&settings, own)?;
        let is_open = tls.is_none() && self.check_open_addresses(&settings)?;
        self.check_etcd(&settings, tls.as_ref())?;
        if is_same_socket(&listen, settings.admin.as_deref()) {
            let problem = "the addresses are the same: use a different port for `admin`";
            return Err(self.refuse(&["admin", "listen"], problem));
        }
        let token = sources::token(settings.token_file.as_deref())
            .map_err(|failure| self.refuse(&["token-file"], &failure.to_string()))?;
        // The checks above name the source of each mistake. This one is the server's own, so it misses
        // nothing.
        let replica = configure(Replica::builder(&listen), &settings);
        replica
            .check(&settings.seeds, &settings.bootstrap, &settings.join)
            .map_err(|error| self.refuse(&[], &error.to_string()))?;
        let values = self.given.iter().map(|(name, given)| (*name, given.texts.clone())).collect();
        let mut warnings = Vec::from_iter(self.check_data_dir(&data_dir, &settings)?);
        warnings.extend(Setting::all().filter_map(|setting| self.missing_unit_warning(setting)));
        if let Some((source, _)) = self.find("insecure").filter(|_| settings.insecure && tls.is_some()) {
            warnings
                .push(format!("{source}: `insecure` has no effect, because this server uses TLS: remove it"));
        }
        Ok(ValidSettings {
            is_open,
            listen,
            data_dir,
            tls,
            https,
            token,
            flags: settings,
            origin: self.origin.clone(),
            values,
            warnings,
        })
    }

    fn check_data_dir(&self, path: &Path, settings: &Flags) -> Result<Option<String>> {
        let directory = DataDirectory {
            path,
            source: self.given.get("data-dir").map_or("", |given| &given.source),
            config_file: self.origin.file.as_deref(),
            is_ephemeral: settings.ephemeral_disk,
        };
        directory.check_shell_syntax()
    }

    /// Returns a warning for a suspiciously small size without a unit, such as `512`. This isn't an error,
    /// because an existing server may already be running with that value.
    fn missing_unit_warning(&self, setting: Setting) -> Option<String> {
        let name = setting.name();
        let (source, text) = self.find(name).filter(|_| setting.unit() == "BYTES")?;
        let bytes = text.trim().parse::<u64>().ok().filter(|bytes| (1..PLAUSIBLE_BYTES).contains(bytes))?;
        Some(format!(
            "{source}: `{name}` is only {bytes} bytes: add a unit, such as {bytes}MiB, or {bytes}B if you mean bytes"
        ))
    }

    pub(super) fn missing(&self, name: &str, needed_by: &[&str]) -> ServiceError {
        let advice = match self.origin.line {
            Some(_) => {
                format!("pass --{name}, set {}, or add the setting to the --config file", variable(name))
            }
            None => {
                format!("set {}, or add the setting to the file that ATOMIX_CONFIG points to", variable(name))
            }
        };
        self.refuse(needed_by, &format!("`{name}` is missing: {advice}"))
    }

    /// Checks the settings of the `http` address, and returns its certificate and key files if it has
    /// separate ones.
    fn http(&self, settings: &Flags) -> Result<Option<Identity>> {
        if settings.http_host.iter().any(|name| name.contains('*')) {
            return Err(self.refuse(&["http-host"], "host names can't contain wildcards: list each name"));
        }
        let Some(address) = &settings.http else {
            // A server that issues its own certificate also uses `http-host` for that certificate.
            let dependent = &["http-host", HTTPS[0], HTTPS[1]][usize::from(settings.tls_ca_key.is_some())..];
            let is_needed = dependent.iter().any(|name| self.given.contains_key(name));
            return if is_needed { Err(self.missing("http", dependent)) } else { Ok(None) };
        };
        for (name, other) in [("listen", &settings.listen), ("admin", &settings.admin)] {
            if is_same_socket(address, other.as_deref()) {
                let problem = "the addresses are the same: use a different port for `http`";
                return Err(self.refuse(&["http", name], problem));
            }
        }
        match (&settings.http_cert, &settings.http_key) {
            (None, None) => Ok(None),
            (None, Some(_)) => Err(self.missing(HTTPS[0], &HTTPS)),
            (Some(_), None) => Err(self.missing(HTTPS[1], &HTTPS)),
            (Some(certificate), Some(key)) => match Https::with_certificate(None, certificate, key) {
                Ok(_) => Ok(Some((certificate.clone(), key.clone()))),
                Err(error) => Err(self.refuse(&HTTPS, &error.to_string())),
            },
        }
    }

    fn check_etcd_tls(&self, settings: &Flags, files: Option<&TlsFiles>) -> Result {
        let (pair, of_clients) = ETCD_TLS.split_at(2);
        if settings.etcd_cert.is_some() != settings.etcd_key.is_some() {
            return Err(self.missing(pair[usize::from(settings.etcd_cert.is_some())], pair));
        }
        if files.is_none() && of_clients.iter().any(|name| self.given.contains_key(name)) {
            return Err(self.missing("tls-ca", of_clients));
        }
        if settings.require_auth && settings.etcd_default_client.is_some() {
            let problem = "every unauthenticated caller would get this client's permissions: remove one of \
                the two settings";
            return Err(self.refuse(&["etcd-default-client", "require-auth"], problem));
        }
        let transport = plain_transport()?;
        let tls = files.and_then(|files| TlsTransport::new(transport, files.clone()).ok());
        let given = Vec::from_iter(ETCD_TLS.into_iter().filter(|name| self.given.contains_key(name)));
        settings.etcd_https(tls.as_ref()).map(drop).map_err(|error| self.refuse(&given, &error.to_string()))
    }

    fn check_etcd(&self, settings: &Flags, tls: Option<&TlsFiles>) -> Result {
        let Some(address) = &settings.etcd_listen else {
            let dependent = ["etcd-advertise", "etcd-quota", "etcd-retention"];
            let dependent = [&dependent[..], &ETCD_TLS].concat();
            let is_needed = dependent.iter().any(|name| self.given.contains_key(name));
            return if is_needed { Err(self.missing("etcd-listen", &dependent)) } else { Ok(()) };
        };
        if let Some(problem) = self.origin.lacks_etcd {
            return Err(self.refuse(&["etcd-listen"], problem));
        }
        for (name, other) in
            [("listen", &settings.listen), ("admin", &settings.admin), ("http", &settings.http)]
        {
            if is_same_socket(address, other.as_deref()) {
                let problem = "the addresses are the same: use a different port for `etcd-listen`";
                return Err(self.refuse(&["etcd-listen", name], problem));
            }
        }
        self.check_etcd_tls(settings, tls)?;
        // In etcd, zero has a special meaning for both settings, so reject it instead of taking it literally.
        let zeros = [
            ("etcd-quota", settings.etcd_quota == Some(0)),
            ("etcd-retention", settings.etcd_retention == Some(Duration::ZERO)),
        ];
        match zeros.into_iter().find(|(_, is_zero)| *is_zero) {
            Some((name, _)) => Err(self.refuse(
                &[name],
                "zero isn't allowed: use a higher value, or remove the setting to use the default",
            )),
            None => Ok(()),
        }
    }

    fn check_seeds(&self, settings: &Flags) -> Result {
        if let Some(name) = ["bootstrap", "join", "as"].into_iter().find(|name| self.given.contains_key(name))
        {
            let problem = format!(
                "with `seeds`, the server finds its cluster and gets its role automatically: remove \
                    `{name}`"
            );
            return Err(self.refuse(&["seeds", name], &problem));
        }
        if parse_addresses(&settings.seeds)?.is_empty() {
            return Err(self.refuse(&["seeds"], "no seeds are listed: list at least one server"));
        }
        let longest = settings.election_timeout.1;
        if settings.replace_after.is_some_and(|time| time < longest) {
            let problem = format!(
                "this duration is so short that an election could cause voters to be replaced: choose at \
                 least {}ms",
                longest.as_millis()
            );
            return Err(self.refuse(&["replace-after", "election-timeout"], &problem));
        }
        Ok(())
    }

    fn check_lists(&self, Flags { bootstrap, join, .. }: &Flags, own: &str) -> Result {
        if FOR_SEEDS.iter().any(|name| self.given.contains_key(name)) {
            return Err(self.missing("seeds", &FOR_SEEDS));
        }
        let listed = parse_addresses(bootstrap.iter().chain(join))?;
        let others = listed.iter().filter(|address| address.as_str() != own).count();
        let problem = match FOR_JOINING.into_iter().find(|name| self.given.contains_key(name)) {
            _ if bootstrap.is_empty() && join.is_empty() && self.origin.line.is_none() => {
                return Err(self.missing("seeds", &[]));
            }
            _ if bootstrap.is_empty() && join.is_empty() => {
                "no servers are listed: set --seeds. To use fixed roles instead, set --bootstrap to form a \
                 new cluster or --join to join an existing one"
                    .into()
            }
            _ if bootstrap.is_empty() && others > 0 => return Ok(()),
            _ if bootstrap.is_empty() => "the list of servers to join contains no server other than this \
                one: add a member of the cluster"
                .into(),
            Some(name) => {
                let problem = format!(
                    "`bootstrap` forms a new cluster, but `{name}` only applies when joining an existing \
                     cluster: remove one of them"
                );
                return Err(self.refuse(&["bootstrap", name], &problem));
            }
            None if others == listed.len() => {
                format!(
                    "the list of servers that form the cluster doesn't include this server: add {own}, \
                    or set `advertise` to its listed address"
                )
            }
            None if listed.len() > VOTERS => {
                format!("the list has {} servers, but at most {VOTERS} can form a cluster", listed.len())
            }
            None => return Ok(()),
        };
        Err(self.refuse(&["bootstrap", "join"], &problem))
    }

    fn check_times(&self, settings: &Flags) -> Result {
        let Flags { heartbeat, election_timeout: (shortest, _), lease, .. } = *settings;
        for (name, timeout) in [
            ("longest-session-timeout", settings.longest_session_timeout),
            ("reader-session-timeout", settings.reader_session_timeout),
        ] {
            if timeout.is_some_and(|timeout| timeout < SESSION_TIMEOUT_MIN) {
                let problem = format!(
                    "this value is below the minimum session timeout: choose at least {SESSION_TIMEOUT_MIN:?}"
                );
                return Err(self.refuse(&[name], &problem));
            }
        }
        let (name, rule, max) = match lease {
            _ if heartbeat.is_zero() => {
                return Err(self.refuse(&["heartbeat"], "the heartbeat is zero: choose at least 1ms"));
            }
            _ if heartbeat > shortest / 2 => ("heartbeat", "at most half of", shortest / 2),
            Some(lease) if lease > shortest => ("lease", "at most", shortest),
            _ => return Ok(()),
        };
        let advice = format!("choose at most {}ms, or increase `election-timeout`", max.as_millis());
        let problem = format!("the {name} must be {rule} the minimum election timeout: {advice}");
        Err(self.refuse(&[name, "election-timeout"], &problem))
    }
}

/// Returns whether a server can't listen on both addresses, because they are the same or, on Linux, because
/// one is a wildcard address that includes the other.
fn is_same_socket(address: &str, other: Option<&str>) -> bool {
    let Some(other) = other.filter(|_| !address.ends_with(":0")) else { return false };
    let includes =
        |wildcard: &str, other: &str| match (wildcard.parse::<SocketAddr>(), other.parse::<SocketAddr>()) {
            (Ok(wildcard), Ok(other)) => {
                wildcard.ip().is_unspecified()
                    && (wildcard.is_ipv4(), wildcard.port()) == (other.is_ipv4(), other.port())
            }
            _ => false,
        };
    address == other || (cfg!(target_os = "linux") && (includes(address, other) || includes(other, address)))
}

impl Flags {
    /// Returns the certificates for the etcd gateway's address, or `None` if it doesn't use TLS.
    ///
    /// # Errors
    /// Fails if a certificate or key file can't be used, or if the name of the default client is invalid.
    pub fn etcd_https(&self, cluster: Option<&TlsTransport>) -> std::result::Result<Option<Https>, TlsError> {
        let mut https = match (self.etcd_cert.as_ref().zip(self.etcd_key.as_ref()), cluster) {
            (Some((certificate, key)), _) => Https::with_certificate(cluster, certificate, key)?,
            (None, Some(cluster)) => Https::new(cluster)?,
            (None, None) => return Ok(None),
        };
        if let Some(file) = &self.etcd_client_ca {
            https = https.client_ca(file)?;
        }
        if let Some(name) = &self.etcd_default_client {
            https = https.default_client(name)?;
        }
        Ok(Some(https))
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::limits;

    use super::*;

    #[test]
    fn the_checks_use_the_numbers_of_the_server() {
        let Flags { heartbeat, election_timeout, .. } = Layers::default().parse().expect("defaults");
        assert_eq!(
            (heartbeat, election_timeout, VOTERS, SESSION_TIMEOUT_MIN),
            (limits::HEARTBEAT, limits::ELECTION_TIMEOUT, limits::VOTERS, limits::SESSION_TIMEOUT_MIN)
        );
    }
}
