//! Extracts the names and the expiration time from a certificate. Signatures are checked in `verifier`.

use std::time::SystemTime;

use time::OffsetDateTime;
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader, Tag};

pub(crate) const SCHEME: &str = "atomix://";
const NAME_RULE: &str = "use 1 to 128 ASCII letters, digits and `-_.@`, starting with a letter or digit";

/// The fields of an X.509 certificate that rustls does not expose.
pub(crate) struct Fields {
    /// The subject alternative names that are URIs starting with [`SCHEME`].
    pub(crate) uris: Vec<String>,
    not_after: SystemTime,
}

impl Fields {
    pub(crate) fn parse(der: &[u8]) -> ASN1Result<Self> {
        let parts = yasna::parse_der(der, |r| r.collect_sequence_of(|r| r.read_der()))?;
        let signed = parts.first().map_or(&[][..], Vec::as_slice);
        yasna::parse_der(signed, |r| {
            r.read_sequence(|r| {
                // Skip the version, serial number, signature algorithm and issuer.
                for _ in 0..4 {
                    r.next().read_der()?;
                }
                let not_after = r.next().read_sequence(|r| read_time(r.next()).and(read_time(r.next())))?;
                let mut uris = Vec::new();
                while let Some(field) = r.read_optional(|r| r.read_tagged_der())? {
                    if field.tag() == Tag::context(3) {
                        uris =
                            yasna::parse_der(field.value(), |r| r.collect_sequence_of(read_uris))?.concat();
                    }
                }
                Ok(Fields { uris, not_after })
            })
        })
    }
}

/// Returns a certificate's expiration time.
///
/// Unlike `Fields::parse`, this function also accepts X.509 version 1 certificates, which have no version
/// field. Some old CAs use them.
pub(crate) fn not_after(der: &[u8]) -> Option<SystemTime> {
    let parts = |der: &[u8]| yasna::parse_der(der, |r| r.collect_sequence_of(|r| r.read_der())).ok();
    let fields = parts(parts(der)?.first()?)?;
    const VERSION_TAG: u8 = 0xa0;
    let has_version = fields.first()?.first() == Some(&VERSION_TAG);
    // The validity period follows the serial number, signature algorithm and issuer.
    let validity = parts(fields.get(3 + usize::from(has_version))?)?;
    yasna::parse_der(validity.get(1)?, read_time).ok()
}

/// Returns the last common name in the subject of an X.509 version 3 certificate.
pub(crate) fn common_name(der: &[u8]) -> Option<String> {
    const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
    let parts = |der: &[u8]| yasna::parse_der(der, |r| r.collect_sequence_of(|r| r.read_der())).ok();
    // The subject follows the version, serial number, signature algorithm, issuer and validity period.
    let subject = parts(parts(der)?.first()?)?.into_iter().nth(5)?;
    let attribute = |r: BERReader<'_, '_>| r.collect_sequence_of(|r| r.read_tagged_der());
    let sets = yasna::parse_ber(&subject, |r| r.collect_sequence_of(|r| r.collect_set_of(attribute))).ok()?;
    sets.iter().flatten().rev().find_map(|attribute| match &attribute[..] {
        [id, name] if id.value() == COMMON_NAME => String::from_utf8(name.value().into()).ok(),
        _ => None,
    })
}

fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<SystemTime> {
    let time = match reader.lookahead_tag()? {
        TAG_UTCTIME => *reader.read_utctime()?.datetime(),
        _ => *reader.read_generalized_time()?.datetime(),
    };
    Ok(time.max(OffsetDateTime::UNIX_EPOCH).into())
}

/// Reads one certificate extension. If it holds the subject alternative names, returns the Atomix URIs among
/// them.
fn read_uris(reader: BERReader<'_, '_>) -> ASN1Result<Vec<String>> {
    const SUBJECT_ALT_NAME: [u8; 3] = [0x55, 29, 17];
    let parts = reader.collect_sequence_of(|r| r.read_tagged_der())?;
    let names = match &parts[..] {
        [id, .., names] if id.value() == SUBJECT_ALT_NAME => names.value(),
        _ => return Ok(Vec::new()),
    };
    let names = yasna::parse_der(names, |r| r.collect_sequence_of(|r| r.read_tagged_der()))?;
    let uris = names
        .iter()
        .filter(|name| name.tag() == Tag::context(6) && name.value().starts_with(SCHEME.as_bytes()));
    Ok(uris.map(|uri| String::from_utf8_lossy(uri.value()).into_owned()).collect())
}

/// The identity of a certificate's holder, according to the certificate's Atomix URIs.
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    pub(crate) cluster: String,
    /// The `NAME` part of each server URI, which is an address or a server ID. Empty for a client.
    pub(crate) server_names: Vec<String>,
    /// All of the Atomix URIs, separated by single spaces. This is the value of `Connection::peer`.
    pub(crate) peer: String,
    pub(crate) expires_at: SystemTime,
}

impl Holder {
    pub(crate) fn of(der: &[u8]) -> Result<Self, String> {
        let fields = Fields::parse(der).map_err(|_| "it is not an X.509 version 3 certificate")?;
        Self::named(&fields.uris, fields.not_after)
    }

    pub(crate) fn named(uris: &[String], expires_at: SystemTime) -> Result<Self, String> {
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
