//! Findings about certificates that expire soon, and about changed certificate files that a server can't use.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::evidence::Evidence;
use super::words::time;
use super::{Finding, Severity, Subject, Thresholds};

/// Determines when an expiring certificate is reported as critical: when the time left is down to the warning
/// period divided by this number.
const CRITICAL_DIVISOR: u32 = 7;

/// One of the sets of certificate files that a server can have.
struct Files {
    /// The start of the names of the gauges that describe these files.
    gauges: &'static str,
    name: &'static str,
    certificate: &'static str,
    renewal: &'static str,
}

const ALL_FILES: [Files; 3] = [
    Files {
        gauges: "certificate",
        name: "TLS files",
        certificate: "a certificate in the chain",
        renewal: "if it is the CA, as it always is with `tls-ca-key`, rotate the CA as the manual's \
            TLS page describes. `openssl x509 -in ca.pem -noout -enddate` shows when the CA expires. \
            Otherwise, renew the certificate, with `atomix cert server` if it is the server's own",
    },
    Files {
        gauges: "http_certificate",
        name: "files for `http-cert` and `http-key`",
        certificate: "the `http-cert` certificate",
        renewal: "renew the certificate with the CA that issued it",
    },
    Files {
        gauges: "etcd_certificate",
        name: "files for `etcd-cert`, `etcd-key` or `etcd-client-ca`",
        certificate: "the `etcd-cert` certificate",
        renewal: "renew the certificate with the CA that issued it",
    },
];

pub(super) fn examine(evidence: &Evidence, thresholds: &Thresholds, findings: &mut Vec<Finding>) {
    for files in &ALL_FILES {
        // Group the servers by expiry time, because the expiring certificate is often one that they share,
        // such as their CA's.
        let mut ends: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
        for (server, _) in evidence.members() {
            if let Some(end) = server.gauge(&format!("{}_expiry_seconds", files.gauges)) {
                ends.entry(end).or_default().push(server.address.as_str());
            }
            if server.gauge(&format!("{}_rejected", files.gauges)) == Some(1) {
                findings.push(rejected(files, server.address.as_str()));
            }
        }
        let soon = thresholds.certificate;
        findings.extend(ends.iter().filter_map(|(end, servers)| expiring(files, *end, servers, soon)));
    }
}

fn rejected(files: &Files, server: &str) -> Finding {
    let problem = format!(
        "{server} can't use its changed {}, so it is running with the previous ones and may fail to \
         start again",
        files.name
    );
    let remedy = "don't restart the server yet. Find the reason after `can't load the updated` in its \
        log, and fix the files. The server loads them without a restart";
    Finding::new(Severity::Warning, Subject::Certificate, &problem, remedy)
}

fn expiring(files: &Files, end: u64, servers: &[&str], soon: Duration) -> Option<Finding> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    let (severity, when) = match Duration::from_secs(end).checked_sub(now) {
        None => (Severity::Critical, "has expired".into()),
        Some(left) if left < soon / CRITICAL_DIVISOR => {
            (Severity::Critical, format!("expires in {}", time(left)))
        }
        Some(left) if left < soon => (Severity::Warning, format!("expires in {}", time(left))),
        Some(_) => return None,
    };
    let problem = format!("{} used by {} {when}", files.certificate, servers.join(", "));
    let remedy = format!("{}. Servers load the new files without a restart", files.renewal);
    Some(Finding::new(severity, Subject::Certificate, &problem, &remedy))
}
