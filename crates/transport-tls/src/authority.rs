//! Creates a certificate authority (CA) and issues certificates. All keys are ECDSA P-256.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType};
use rustls::pki_types::ServerName;

use crate::certificate::{self, Holder, SCHEME, check_name, host};
use crate::credentials::Credentials;
use crate::files::{Pem, Source, TlsError, TlsFiles};

/// The period during which a certificate is valid, with a precision of one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    from: SystemTime,
    until: SystemTime,
}

impl Validity {
    /// Returns a period that ends the given number of days from now.
    ///
    /// The period starts one hour ago, to allow for differences between clocks.
    #[must_use]
    pub fn days(days: u32) -> Self {
        let now = SystemTime::now();
        Self::between(now - Duration::from_hours(1), now + Duration::from_hours(24) * days)
    }

    /// Returns the period from `from` to `until`. Either time can be in the past or in the future.
    #[must_use]
    pub fn between(from: SystemTime, until: SystemTime) -> Self {
        Validity { from, until }
    }

    fn apply(self, params: &mut CertificateParams) -> Result<(), TlsError> {
        let year_10000 = UNIX_EPOCH + Duration::from_secs(253_402_300_800);
        if self.from < UNIX_EPOCH || self.until < self.from || self.until >= year_10000 {
            return Err(invalid(
                "the validity period must start before it ends, and must fall between the years 1970 and \
                 9999",
            ));
        }
        params.not_before = self.from.into();
        params.not_after = self.until.into();
        Ok(())
    }
}

/// A certificate authority (CA) that issues the server and client certificates for one cluster.
///
/// ```
/// use atomix_transport_tls::{Authority, Validity};
///
/// let created = Authority::new("prod", Validity::days(3650))?;
/// let loaded = Authority::from_pem(created.certificate_pem(), created.key_pem())?;
/// assert_eq!(loaded.cluster(), "prod");
/// assert!(loaded.expires_at() > std::time::SystemTime::now());
/// let issued = loaded.server(&["10.0.0.1:8701"], Validity::days(90))?;
/// assert!(issued.certificate_pem().starts_with("-----BEGIN CERTIFICATE-----"));
/// # Ok::<(), atomix_transport_tls::TlsError>(())
/// ```
pub struct Authority {
    cluster: String,
    expires_at: SystemTime,
    certificate: String,
    key: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a CA with a new key for the cluster with the given name.
    ///
    /// # Errors
    /// Returns an error if the cluster name or the validity period isn't allowed.
    pub fn new(cluster: &str, validity: Validity) -> Result<Self, TlsError> {
        check_name("cluster", cluster).map_err(TlsError::Invalid)?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(invalid)?;
        let mut params = ca_params(&key);
        params.subject_alt_names.push(uri(format!("{SCHEME}{cluster}"))?);
        validity.apply(&mut params)?;
        let certificate = params.self_signed(&key).map_err(invalid)?.pem();
        Ok(Authority {
            cluster: cluster.into(),
            expires_at: params.not_after.into(),
            certificate,
            key: key.serialize_pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads a CA that was created by [`new`](Self::new) from its certificate and key in PEM format.
    ///
    /// `certificate` can be a bundle that contains the CA's certificate among others.
    ///
    /// # Errors
    /// Returns an error if either argument isn't valid PEM, if the key doesn't match the certificate, or if
    /// another tool created the CA.
    pub fn from_pem(certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Result<Self, TlsError> {
        let certificate = Source::Memory(certificate.as_ref().into()).read("CA")?;
        Self::load(&certificate, &Source::Memory(key.as_ref().into()).read("CA key")?)
    }

    pub(crate) fn load(certificate: &Pem, key_file: &Pem) -> Result<Self, TlsError> {
        let foreign = || {
            certificate.error(
                "this CA wasn't created by `atomix cert init`. Issue certificates with the tool that \
                 created the CA",
            )
        };
        let bundle = certificate.certificates()?;
        let key = KeyPair::try_from(&key_file.key()?).map_err(|_| foreign())?;
        let public = key.public_key_raw();
        let own = bundle.iter().find(|der| der.windows(public.len()).any(|bytes| bytes == public));
        let own = own.ok_or_else(|| {
            key_file.error("the key does not match the CA certificate. Use the key that was created with it")
        })?;
        let uri = certificate::uris(own).and_then(|mut uris| uris.pop()).ok_or_else(foreign)?;
        let authority = Authority {
            cluster: uri[SCHEME.len()..].into(),
            expires_at: certificate::not_after(own).ok_or_else(foreign)?,
            certificate: certificate.text.clone(),
            key: key.serialize_pem(),
            issuer: Issuer::new(ca_params(&key), key),
        };
        let probe = authority.client("probe", Validity::days(1));
        probe.and_then(|probe| Credentials::check(&probe.files().read()?)).map_err(|_| foreign())?;
        Ok(authority)
    }

    /// Returns the name of the cluster for which this CA issues certificates.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns when the CA expires. After that, other TLS libraries reject the certificates that it issued.
    #[must_use]
    pub fn expires_at(&self) -> SystemTime {
        self.expires_at
    }

    /// Returns the CA's certificate in PEM format. Servers and clients use it as their CA file.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate
    }

    /// Returns the CA's private key in PEM format. Anyone who has it can act as any server or client.
    #[must_use]
    pub fn key_pem(&self) -> &str {
        &self.key
    }

    /// Issues a server certificate for the given names.
    ///
    /// Each name is either the server's advertised `host:port` or its server ID. The host of each advertised
    /// address is added to the certificate as a DNS name or IP address.
    ///
    /// # Errors
    /// Returns an error if a name or the validity period isn't allowed, or if none of the names contains a
    /// host.
    pub fn server(&self, names: &[impl AsRef<str>], validity: Validity) -> Result<Issued, TlsError> {
        self.server_with_hosts(names, &[""; 0], validity)
    }

    /// Issues a server certificate that is also valid for the additional DNS names or IP addresses in
    /// `hosts`, such as that of a load balancer.
    ///
    /// See [`server`](Self::server) for the meaning of `names`.
    ///
    /// # Errors
    /// Returns an error if a name, a host or the validity period isn't allowed, if `names` is empty, or if
    /// neither list contains a host.
    pub fn server_with_hosts(
        &self,
        names: &[impl AsRef<str>],
        hosts: &[impl AsRef<str>],
        validity: Validity,
    ) -> Result<Issued, TlsError> {
        let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
        let advertised = names.iter().filter(|name| name.parse::<u64>().is_err()).map(|name| host(name));
        let further = hosts.iter().map(|host| host.as_ref().trim_matches(['[', ']']));
        let mut hosts: Vec<String> = advertised.chain(further).map(Into::into).collect();
        hosts.sort();
        hosts.dedup();
        if names.is_empty() || hosts.is_empty() {
            return Err(invalid("provide the server's advertised host:port, or its ID and a host name"));
        }
        if let Some(host) =
            hosts.iter().find(|host| ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_err())
        {
            return Err(invalid(format!("`{host}` is not a valid host. Use a DNS name or an IP address")));
        }
        let mut params = CertificateParams::new(hosts).map_err(invalid)?;
        params.extended_key_usages.push(ServerAuth);
        self.issue(params, "server", &names, validity)
    }

    /// Issues a certificate for the client called `name`.
    ///
    /// # Errors
    /// Returns an error if the name or the validity period isn't allowed.
    pub fn client(&self, name: &str, validity: Validity) -> Result<Issued, TlsError> {
        check_name("client", name).map_err(TlsError::Invalid)?;
        self.issue(CertificateParams::default(), "client", &[name], validity)
    }

    pub(crate) fn issue(
        &self,
        mut params: CertificateParams,
        role: &str,
        names: &[&str],
        validity: Validity,
    ) -> Result<Issued, TlsError> {
        let uris: Vec<String> =
            names.iter().map(|name| format!("{SCHEME}{}/{role}/{name}", self.cluster)).collect();
        Holder::named(&uris, validity.until).map_err(invalid)?;
        for text in uris {
            // Java ignores all of a certificate's names if one of its URIs has brackets in the path.
            params.subject_alt_names.push(uri(text.replace('[', "%5B").replace(']', "%5D"))?);
        }
        validity.apply(&mut params)?;
        params.distinguished_name.push(DnType::CommonName, format!("{:.64}", names[0]));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages.push(KeyUsagePurpose::DigitalSignature);
        params.extended_key_usages.push(ClientAuth);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(invalid)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(invalid)?.pem();
        Ok(Issued { ca: self.certificate.clone(), certificate, key: key.serialize_pem() })
    }
}

/// Returns the certificate parameters for a CA with the given key.
///
/// The subject is derived from the key, so that two CAs in one bundle have different names. This derivation
/// must never change, because `Authority::from_pem` uses it to reconstruct the subject of an existing CA.
fn ca_params(key: &KeyPair) -> CertificateParams {
    let id: String = key.public_key_raw().iter().skip(1).take(8).map(|byte| format!("{byte:02x}")).collect();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, format!("Atomix CA {id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages.push(KeyUsagePurpose::KeyCertSign);
    params
}

fn uri(text: String) -> Result<SanType, TlsError> {
    Ok(SanType::URI(text.try_into().map_err(invalid)?))
}

fn invalid(problem: impl fmt::Display) -> TlsError {
    TlsError::Invalid(format!("can't issue the certificate: {problem}"))
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

/// A certificate that an [`Authority`] issued, together with its private key.
#[derive(Clone)]
pub struct Issued {
    ca: String,
    certificate: String,
    key: String,
}

impl Issued {
    /// Returns the certificate in PEM format.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate
    }

    /// Returns the certificate's private key in PEM format.
    #[must_use]
    pub fn key_pem(&self) -> &str {
        &self.key
    }

    /// Returns an in-memory [`TlsFiles`] that contains this certificate, its key and the CA's certificate.
    pub fn files(&self) -> TlsFiles {
        TlsFiles::from_pem(&self.ca).identity_pem(&self.certificate, &self.key)
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}
