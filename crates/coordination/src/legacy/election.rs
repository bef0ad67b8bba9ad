//! Election support for servers that run Atomix 0.1.1 or older.

use atomix_resource::{Bytes, Consistency, Handle, ResourceError};

use crate::election::Election;
use crate::election::op::{Inspect, Leader};

/// Reads the leader from a cluster that doesn't support `ReadLeader`. The leader never has data, because a
/// candidate can't attach any until all servers support that query.
pub(crate) async fn read_leader(
    election: &Handle<Election>,
) -> Result<Option<(Leader, Option<Bytes>)>, ResourceError> {
    let (_, inspection) = election.query(&Inspect {}, Consistency::Linearizable).await?;
    Ok(inspection.leader.map(|leader| (leader, None)))
}
