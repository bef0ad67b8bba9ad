//! Scripted tests for transaction builders and closures, and for what other clients see of a transaction.

mod builders;
mod closures;
mod contention;
mod escapes;
mod limits;
mod model;
mod own_writes;
mod quota;
mod rival;
mod tally;
mod tasks;

use atomix::{Atomix, DistributedMap, TransactionError};
use atomix_sim::Result;

use self::rival::Rival;

type Numbers = DistributedMap<String, i64>;

/// Returns one map as two clients have it.
async fn two_handles(cluster: &atomix::Cluster) -> Result<(Atomix, Numbers, Numbers)> {
    let atomix = cluster.client().await?;
    let own = atomix.map("/map").await?;
    Ok((atomix, own, cluster.client().await?.map("/map").await?))
}

/// Returns the text of an error, which must be *not done*.
#[track_caller]
fn refusal<T: std::fmt::Debug>(result: std::result::Result<T, TransactionError>) -> String {
    let error = result.expect_err("the transaction fails");
    assert!(error.is_not_done(), "{error}");
    error.to_string()
}
