//! Writes the audit log. Audit records have a dedicated `tracing` target, so that a log filter can select
//! them.

use atomix_engine::AuditRecord;
use atomix_protocol::access::ANONYMOUS;
use tracing::info;

pub(crate) fn log(server: u64, record: &AuditRecord) {
    let AuditRecord { act, object, result, operator, index, .. } = record;
    info!(
        target: "atomix::audit",
        act,
        object,
        result,
        operator = operator.name.as_deref().unwrap_or(ANONYMOUS),
        address = operator.address,
        reported = operator.reported.as_ref().map(ToString::to_string),
        session = index.map(|_| operator.session.0),
        index = index.map(|index| index.0),
        server,
        "audit"
    );
}
