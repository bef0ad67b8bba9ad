//! Builds the audit log records that commands emit on the servers. The records aren't part of the replicated
//! state.

use atomix_protocol::SessionId;
use atomix_protocol::envelope::{DeleteReply, DeleteResource};
use atomix_protocol::stop::ResumeReply;
use atomix_session::Intervention;

/// The result to log for an action that changed something.
pub(crate) const DONE: &str = "done";
/// The result to log for an action that found nothing to change.
pub(crate) const UNCHANGED: &str = "unchanged";

/// The maximum length of a record's `object` field, in bytes. Without this limit, a few huge records could
/// fill the audit log's queue and displace other records.
const OBJECT_BYTES: usize = 8 << 10;

/// Creates a record of `operator` performing the action `act` on `object`. A long `object` is truncated.
pub(crate) fn record(
    operator: SessionId,
    act: &'static str,
    object: impl Into<String>,
    result: impl Into<String>,
) -> Intervention {
    let mut object = object.into();
    if object.len() > OBJECT_BYTES {
        object = format!("{}… ({} bytes)", &object[..object.floor_char_boundary(OBJECT_BYTES)], object.len());
    }
    Intervention::Audited { operator, act, object, result: result.into() }
}

pub(crate) fn deletion(operator: SessionId, delete: DeleteResource, reply: DeleteReply) -> Intervention {
    let result = match reply {
        DeleteReply::Deleted => DONE,
        DeleteReply::Revoking => "begun: the holders must release their grants first",
        DeleteReply::NotThere => UNCHANGED,
        DeleteReply::InUse => "refused: the resource is in use",
    };
    record(operator, if delete.force { "delete-forced" } else { "delete" }, delete.path, result)
}

pub(crate) fn resumption(operator: SessionId, path: String, reply: Option<ResumeReply>) -> Intervention {
    let result = match reply {
        Some(ResumeReply::Resumed) => DONE,
        Some(ResumeReply::SameCode) => "refused: not all servers have later code",
        Some(ResumeReply::StoppedAgain) => "failed: the resource has stopped again",
        None => UNCHANGED,
    };
    record(operator, "resume", path, result)
}
