//! The size of a command's input, and the cluster's limit for it.
//!
//! A client can't just leave the check to the leader, which accepts a little more than `max-command-bytes`. An import
//! needs that room for the largest value.

use std::sync::atomic::Ordering;

use atomix::resource::encoding::{Any, encode_value};
use atomix::resource::limits::{COMMAND_BYTES_MAX, COMMAND_BYTES_MIN};
use atomix::{AtomixBuilder, cluster_counters_over};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use crate::args::Cluster;
use crate::exit::Result;
use crate::exit::too_large::{INPUT, LIMIT};

/// Maximum size of an input that fits into a command of any cluster, also with the longest key.
const SMALL_INPUT: usize = COMMAND_BYTES_MIN / 2;

/// Records an input that the command will send. Call it before the command connects.
pub(crate) fn note_input(input: &Any) {
    // The call that sends the input reports why it can't be encoded.
    let bytes = encode_value(input).map_or(0, |encoded| encoded.len());
    INPUT.fetch_max(bytes, Ordering::Relaxed);
}

/// Gives a client the limit of its cluster, if the input is large.
pub(super) async fn allow_input(builder: AtomixBuilder, cluster: &Cluster) -> Result<AtomixBuilder> {
    if INPUT.load(Ordering::Relaxed) <= SMALL_INPUT {
        return Ok(builder);
    }
    let transport = cluster.identity.transport()?;
    let mut answers = FuturesUnordered::new();
    for server in &cluster.cluster {
        answers.push(timeout(cluster.timeout, cluster_counters_over(transport.clone(), server.as_str())));
    }
    while let Some(answer) = answers.next().await {
        if let Ok(Ok(counters)) = answer
            && let Some((_, limit)) = counters.iter().find(|(name, _)| name == "command_limit_bytes")
        {
            let limit =
                usize::try_from(*limit).unwrap_or(usize::MAX).clamp(COMMAND_BYTES_MIN, COMMAND_BYTES_MAX);
            _ = LIMIT.set(limit);
            return Ok(builder.command_bytes(limit));
        }
    }
    // Servers before 0.1.4 don't tell their limit, so the leader decides.
    Ok(builder.command_bytes(COMMAND_BYTES_MAX))
}
