//! Classifies failed handshakes, and reports them through error messages, warnings and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use atomix_transport::TransportError;
use parking_lot::Mutex;
use rustls::{CertificateError, OtherError};
use tracing::{debug, warn};

use crate::certificate::date;

const FAILURES: &str = "atomix_tls_handshake_failures_total";
/// The minimum time between two warnings with the same cause.
const WARNING_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cause {
    /// The name of the cause in metrics and in the notice that is sent to the other end. It must never
    /// change.
    pub(crate) label: &'static str,
    /// A description of the problem, in which `{}` is a placeholder for the certificate concerned.
    problem: &'static str,
    remedy: &'static str,
}

macro_rules! causes {
    ($($name:ident $label:literal $problem:literal $remedy:literal;)*) => {
        impl Cause {
            $(pub(crate) const $name: Cause = Cause { label: $label, problem: $problem, remedy: $remedy };)*
            const ALL: &[Cause] = &[$(Cause::$name),*];
        }
    };
}

causes! {
    EXPIRED "expired" "{} has expired" "Replace the certificate, or correct the clock";
    NOT_YET_VALID "not_yet_valid" "{} is not yet valid" "Correct the clock, or wait until the certificate is valid";
    WRONG_NAME "wrong_name" "{} has the wrong name for the requested host"
        "Connect to a host that the certificate lists, or add the host to the certificate as a DNS or IP \
         name (with `tls-ca-key`, add it to the server's `http-host`)";
    UNKNOWN_ISSUER "unknown_issuer" "{} has an unknown issuer"
        "Add its CA to the CA file on both ends, and append any intermediate certificates to the \
         certificate file";
    OTHER_CLUSTER "other_cluster" "{} belongs to another cluster" "Check the address, and use the same cluster name on both ends";
    NOT_A_SERVER "not_a_server" "{} names a client, not a server" "Check the address, and give each server a server certificate";
    WRONG_ENDPOINT "wrong_endpoint"
        "one end is using the message bus protocol, but the other is using the client/server protocol"
        "Check the address";
    BAD_IDENTITY "bad_identity" "{} has no valid Atomix identity"
        "Issue a certificate whose subject alternative names include either \
         atomix://CLUSTER/server/HOST:PORT URIs or a single atomix://CLUSTER/client/NAME URI";
    BAD_CERTIFICATE "bad_certificate" "{} can't be used"
        "Issue a certificate with CA:FALSE and the extended key usage clientAuth (plus serverAuth for a \
         server)";
    NO_CERTIFICATE "no_certificate" "{} is missing" "Give each client of the message bus a certificate";
    NO_TLS "no_tls"
        "the other end isn't using TLS" "Check the address, and set up TLS on both ends or on neither";
    TIMEOUT "timeout" "the handshake timed out" "Check the network and the load on both ends";
    BUSY "busy" "the listener has too many unfinished handshakes"
        "Try again. If this continues without a burst of new clients, look for programs that connect but \
         send nothing";
    CLOSED "closed" "the connection ended during the handshake" "Check the log on the other end";
    PROTOCOL "protocol" "the TLS protocol was violated" "Check that both ends are Atomix programs";
}

impl Cause {
    pub(crate) fn with(self, detail: impl ToString) -> Failure {
        Failure { cause: self, detail: detail.to_string(), reported: false }
    }
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("TLS handshake failed: {}", self.about(if *.reported { "this end's certificate" } else { "the other end's certificate" }))]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    detail: String,
    /// Whether the other end detected the failure and reported it to us.
    pub(crate) reported: bool,
}

impl Failure {
    /// Creates a failure from the label in the other end's notice.
    ///
    /// Notices aren't authenticated, so the label only selects one of our own messages and is never shown
    /// itself.
    pub(crate) fn from_notice(label: &[u8]) -> Self {
        let cause = Cause::ALL.iter().find(|cause| cause.label.as_bytes() == label);
        Failure { reported: true, ..cause.unwrap_or(&Cause::CLOSED).with("reported by the other end") }
    }

    pub(crate) fn about(&self, certificate: &str) -> String {
        let detail = if self.detail.is_empty() { String::new() } else { format!(" ({})", self.detail) };
        format!("{}{detail}. {}", self.cause.problem.replace("{}", certificate), self.cause.remedy)
    }
}

impl From<rustls::Error> for Failure {
    fn from(error: rustls::Error) -> Self {
        use CertificateError as E;
        let error = match error {
            rustls::Error::InvalidCertificate(error) => error,
            rustls::Error::NoCertificatesPresented => return Cause::NO_CERTIFICATE.with(""),
            rustls::Error::NoApplicationProtocol => return Cause::WRONG_ENDPOINT.with(""),
            error => return Cause::PROTOCOL.with(error),
        };
        match &error {
            E::ExpiredContext { not_after, .. } => {
                Cause::EXPIRED.with(format!("valid until {}", date(not_after.as_secs())))
            }
            E::NotValidYetContext { not_before, .. } => {
                Cause::NOT_YET_VALID.with(format!("valid from {}", date(not_before.as_secs())))
            }
            E::Expired => Cause::EXPIRED.with(""),
            E::NotValidForName | E::NotValidForNameContext { .. } => Cause::WRONG_NAME.with(error),
            E::UnknownIssuer => Cause::UNKNOWN_ISSUER.with(""),
            E::BadSignature | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Cause::UNKNOWN_ISSUER.with("a signature does not match; two CAs may have the same name")
            }
            E::Other(other) => {
                other.0.downcast_ref().cloned().unwrap_or_else(|| Cause::BAD_CERTIFICATE.with(other))
            }
            _ => Cause::BAD_CERTIFICATE.with(error),
        }
    }
}

impl From<Failure> for rustls::Error {
    fn from(failure: Failure) -> Self {
        CertificateError::Other(OtherError(Arc::new(failure))).into()
    }
}

impl From<TransportError> for Failure {
    fn from(error: TransportError) -> Self {
        match error {
            TransportError::BadFrame(_) => {
                Cause::NO_TLS.with(format!("or it isn't using the Atomix protocol; {error}"))
            }
            _ => Cause::CLOSED.with(error),
        }
    }
}

/// Counts failed handshakes and logs them with a rate limit.
///
/// For each cause, the map holds the earliest time for the next warning and the number of warnings suppressed
/// since the last one.
#[derive(Default)]
pub(crate) struct FailureLog(Mutex<BTreeMap<&'static str, (Instant, u64)>>);

impl FailureLog {
    /// Registers the counter for every cause at zero, so that monitoring sees the first failure as an
    /// increase.
    pub(crate) fn register() {
        metrics::describe_counter!(FAILURES, "Failed TLS handshakes. The `cause` label says why.");
        for cause in Cause::ALL {
            metrics::counter!(FAILURES, "cause" => cause.label).increment(0);
        }
    }

    pub(crate) fn record(&self, remote: &str, failure: &Failure) {
        let cause = failure.cause.label;
        let now = Instant::now();
        metrics::counter!(FAILURES, "cause" => cause).increment(1);
        // A client that exits abandons the handshakes of its spare connections, which is normal.
        if failure.cause == Cause::CLOSED && !failure.reported {
            return debug!(remote, cause, "{failure}");
        }
        let mut causes = self.0.lock();
        let (next, suppressed) = causes.entry(cause).or_insert((now, 0));
        if now < *next {
            *suppressed += 1;
        } else {
            warn!(remote, cause, suppressed = *suppressed, "{failure}");
            *next = now + WARNING_PAUSE;
            *suppressed = 0;
        }
    }
}
