//! Issues the certificate of a process that has the CA's key, and decides when to renew it.

use std::time::{Duration, SystemTime};

use crate::files::{Pem, TlsError};

/// How far the clock can move, in either direction, before the certificate is issued again. Moving backward
/// counts too, so that a certificate from a time when the clock was wrong is replaced.
const RENEW_AFTER: Duration = Duration::from_hours(7 * 24);

/// The names for which a process issues its certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    /// The server's own addresses, starting with the advertised one. They are unknown until it listens.
    pub(crate) own: Vec<String>,
    /// Addresses that may also lead to other servers, such as the seeds.
    pub(crate) shared: Vec<String>,
    /// The hosts that the user added.
    pub(crate) hosts: Vec<String>,
}

/// Returns whether a certificate that was issued at the time `issued` should be renewed.
pub(crate) fn is_due(issued: SystemTime) -> bool {
    issued.elapsed().unwrap_or_else(|ahead| ahead.duration()) >= RENEW_AFTER
}

#[cfg(not(any(test, feature = "issue")))]
pub(crate) fn issue(_ca: &Pem, _key: &Pem, _names: &Names) -> Result<(Pem, Pem), TlsError> {
    unreachable!("setting the CA's key requires the `issue` feature")
}

#[cfg(any(test, feature = "issue"))]
pub(crate) use issuing::issue;

#[cfg(any(test, feature = "issue"))]
mod issuing {
    use std::collections::BTreeSet;
    use std::net::IpAddr;
    use std::time::UNIX_EPOCH;

    use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};
    use rustls::pki_types::ServerName;

    use super::*;
    use crate::certificate::host;
    use crate::{Authority, Validity};

    /// The server name that the engine accepts for every server (A3).
    const ANY_SERVER: &str = "*";
    const LOCALHOST: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
    /// How long a certificate is valid before and after it is issued. The period is long so that clock errors
    /// don't matter, and so that warnings about expiry concern only the CA. A short period would gain
    /// nothing, because the process holds the CA's key too.
    const VALID_FOR: Duration = Duration::from_hours(365 * 24);

    /// Issues a server certificate, and returns it along with its new key.
    pub(crate) fn issue(ca: &Pem, key: &Pem, names: &Names) -> Result<(Pem, Pem), TlsError> {
        let authority = Authority::load(ca, key)?;
        let mut hosts = BTreeSet::from(LOCALHOST.map(String::from));
        // Skip addresses that a certificate can't express, which a custom transport may have. A connection
        // attempt to such an address explains the problem.
        hosts.extend(names.own.iter().chain(&names.shared).filter_map(|address| valid_host(address)));
        for name in names.hosts.iter().filter(|name| !name.trim().is_empty()) {
            hosts.insert(valid_host(name).ok_or_else(|| {
                TlsError::Invalid(format!("{name:?} is not a valid host. Use a DNS name or an IP address"))
            })?);
        }
        let mut params = CertificateParams::new(Vec::from_iter(hosts))
            .map_err(|error| TlsError::Invalid(format!("can't issue the certificate: {error}")))?;
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        // `ANY_SERVER` covers an IPv6 address too. In a URI, Java can't read its brackets, and Atomix 0.2.0
        // can't read their escaped form.
        let fits_uri = |address: &&str| valid_host(address).is_some() && !address.contains('[');
        let own = names.own.iter().map(String::as_str).filter(fits_uri);
        let now = SystemTime::now();
        let validity = Validity::between((now - VALID_FOR).max(UNIX_EPOCH), now + VALID_FOR);
        let issued = authority.issue(params, "server", &Vec::from_iter(own.chain([ANY_SERVER])), validity)?;
        let pem = |text: &str| Pem { file: "self-issued TLS certificate".into(), text: text.into() };
        Ok((pem(issued.certificate_pem()), pem(issued.key_pem())))
    }

    /// Returns the host of an address, whose port is optional, in the form that a certificate needs.
    fn valid_host(address: &str) -> Option<String> {
        let address = address.trim();
        let bare = address.trim_matches(['[', ']']);
        let name = if bare.parse::<IpAddr>().is_ok() { bare } else { host(address).trim_end_matches('.') };
        let is_valid = ServerName::try_from(name).is_ok() && !address.contains(['/', ' ']);
        is_valid.then(|| name.to_ascii_lowercase())
    }
}
