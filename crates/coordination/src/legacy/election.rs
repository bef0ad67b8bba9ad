//! Elections at servers up to 0.1.1.

use atomix_resource::{Bytes, Consistency, Handle, ResourceError};

use crate::election::Election;
use crate::election::op::{Inspect, Leader};

/// Replaces `ReadLeader`. No candidate has data before all servers know that query.
pub(crate) async fn read_leader(
    election: &Handle<Election>,
) -> Result<Option<(Leader, Option<Bytes>)>, ResourceError> {
    let (_, inspection) = election.query(&Inspect {}, Consistency::Linearizable).await?;
    Ok(inspection.leader.map(|leader| (leader, None)))
}
