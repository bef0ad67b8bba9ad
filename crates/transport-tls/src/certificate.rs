//! Extracts the names and the expiration time from a certificate. Signatures are checked in `verifier`.

use std::time::SystemTime;

use time::OffsetDateTime;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate, X509Version};

pub(crate) const SCHEME: &str = "atomix://";
const NAME_RULE: &str = "use 1 to 128 ASCII letters, digits and `-_.@`, starting with a letter or digit";
/// The tag of a URI among the subject alternative names.
const URI_TAG: u32 = 6;

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, parsed)| parsed)
}

/// Returns the subject alternative names that are URIs starting with [`SCHEME`], or `None` if `der` isn't an
/// X.509 version 3 certificate.
pub(crate) fn uris(der: &[u8]) -> Option<Vec<String>> {
    let certificate = parse(der).filter(|certificate| certificate.version() == X509Version::V3)?;
    let names = certificate.subject_alternative_name().ok()?;
    let uris = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        // Keep a malformed URI, so that the certificate is rejected instead of identified by another name.
        GeneralName::Invalid(tag, uri) if tag.0 == URI_TAG => Some(String::from_utf8_lossy(uri).into()),
        _ => None,
    });
    Some(uris.filter(|uri| uri.starts_with(SCHEME)).collect())
}

/// Returns a certificate's expiration time. This also works for version 1, which some old CAs use.
pub(crate) fn not_after(der: &[u8]) -> Option<SystemTime> {
    Some(parse(der)?.validity().not_after.to_datetime().max(OffsetDateTime::UNIX_EPOCH).into())
}

/// Returns the last common name in a certificate's subject.
pub(crate) fn common_name(der: &[u8]) -> Option<String> {
    let certificate = parse(der)?;
    // `as_str` would reject the T61 strings that older tools write.
    let names = certificate.subject().iter_common_name();
    names.filter_map(|name| str::from_utf8(name.as_slice()).ok()).last().map(Into::into)
}

/// The identity of a certificate's holder, according to the certificate's Atomix URIs.
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    pub(crate) cluster: String,
    /// The `NAME` part of each server URI, which is an address or a server ID. Empty for a client.
    pub(crate) server_names: Vec<String>,
    /// All of the Atomix URIs, separated by single spaces and with their brackets unescaped. This is the
    /// value of `Connection::peer`.
    pub(crate) peer: String,
    pub(crate) expires_at: SystemTime,
}

impl Holder {
    pub(crate) fn of(der: &[u8]) -> Result<Self, String> {
        let (uris, end) = uris(der).zip(not_after(der)).ok_or("it is not an X.509 version 3 certificate")?;
        Self::named(&uris, end)
    }

    pub(crate) fn named(uris: &[String], expires_at: SystemTime) -> Result<Self, String> {
        let uris = Vec::from_iter(uris.iter().map(|uri| unescape_brackets(uri)));
        let parts = uris.iter().map(|uri| split(uri)).collect::<Result<Vec<_>, _>>()?;
        let &[cluster, role, _] = parts.first().ok_or("it has no atomix URI")?;
        if parts.iter().any(|part| part[0] != cluster) {
            return Err("it names several clusters".into());
        }
        if parts.iter().any(|part| part[1] != role) {
            return Err("it names both a server and a client".into());
        }
        if role == "client" && parts.len() > 1 {
            return Err("it has several client names".into());
        }
        let server_names = parts.iter().filter(|_| role == "server").map(|part| part[2].into()).collect();
        Ok(Holder { cluster: cluster.into(), server_names, peer: uris.join(" "), expires_at })
    }

    pub(crate) fn is_server(&self) -> bool {
        !self.server_names.is_empty()
    }

    /// Returns the server names that are addresses rather than server IDs.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.server_names.iter().map(String::as_str).filter(|name| name.parse::<u64>().is_err())
    }

    /// Returns whether the two certificates certainly belong to different servers.
    ///
    /// That is the case if both list only addresses and have none in common. A server ID proves nothing,
    /// because it could refer to any address.
    pub(crate) fn is_another_server_than(&self, other: &Holder) -> bool {
        let has_no_id = |holder: &Holder| holder.addresses().count() == holder.server_names.len();
        let is_shared = |own: &str| other.addresses().any(|name| name.eq_ignore_ascii_case(own));
        self.is_server() && has_no_id(self) && has_no_id(other) && !self.addresses().any(is_shared)
    }
}

/// Restores the brackets of an IPv6 address. A URI's path must escape them, but stored certificates may not.
fn unescape_brackets(uri: &str) -> String {
    uri.replace("%5B", "[").replace("%5b", "[").replace("%5D", "]").replace("%5d", "]")
}

/// Validates an Atomix URI and splits it into its cluster, role and name.
fn split(uri: &str) -> Result<[&str; 3], String> {
    if !uri.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("{uri:?} contains a space or a character that is not printable ASCII"));
    }
    let parts: Vec<&str> = uri.strip_prefix(SCHEME).unwrap_or_default().split('/').collect();
    match parts[..] {
        [_, "client", "anonymous"] => {
            Err("the client name `anonymous` is reserved: choose another one".into())
        }
        [cluster, role @ ("server" | "client"), name] if !name.is_empty() => {
            check_name("cluster", cluster)?;
            if role == "client" {
                check_name("client", name)?;
            }
            Ok([cluster, role, name])
        }
        _ => Err(format!(
            "`{uri}` is neither {SCHEME}CLUSTER/server/HOST:PORT nor {SCHEME}CLUSTER/client/NAME"
        )),
    }
}

pub(crate) fn check_name(kind: &str, name: &str) -> Result<(), String> {
    let valid = name.len() <= 128
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c));
    if valid { Ok(()) } else { Err(format!("{name:?} is not a {kind} name: {NAME_RULE}")) }
}

/// Returns the host part of an address, without any IPv6 brackets.
pub(crate) fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Formats a Unix timestamp for an error message.
pub(crate) fn date(seconds: u64) -> String {
    match OffsetDateTime::from_unix_timestamp(seconds.cast_signed()) {
        Ok(at) => format!("{} {:02}:{:02}:{:02} UTC", at.date(), at.hour(), at.minute(), at.second()),
        Err(_) => format!("{seconds} s after 1970"),
    }
}
