//! Applies the cluster's `max-command-bytes` limit to a command's input.
//!
//! The client can't leave this check to the leader, because the leader accepts slightly more than the limit.
//! Imports need that headroom to send the largest allowed value together with its history.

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

/// Inputs up to this size fit within every cluster's limit, even together with the longest key.
const SMALL_INPUT: usize = COMMAND_BYTES_MIN / 2;

/// Records the size of an input that the command will send. Call this function before connecting.
pub(crate) fn note_input(input: &Any) {
    // Ignore encoding errors here, because the call that sends the input will report them.
    let bytes = encode_value(input).map_or(0, |encoded| encoded.len());
    INPUT.fetch_max(bytes, Ordering::Relaxed);
}

/// If the input is large, asks the servers for their command size limit and sets it on `builder`.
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
    // No server reported its limit, so let the leader check the size.
    Ok(builder.command_bytes(COMMAND_BYTES_MAX))
}
