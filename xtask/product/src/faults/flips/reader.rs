//! Reads through one server, both while its files are corrupt and after they are repaired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix::{Atomix, Consistency, DistributedMap};
use harness::load::{Load, Map, Shared};
use tokio::task::JoinHandle;

use super::servers::{Servers, address};
use crate::task::{Context as _, Result};

/// Attempts to have one server answer a read by itself.
const ATTEMPTS: u64 = 40;
const BETWEEN_READS: Duration = Duration::from_millis(2);
const PROBES: &str = "/probes";

/// A session that was opened before the corruption, and reads from the corrupt server.
pub(super) struct Reader {
    pub(super) server: usize,
    session: Atomix,
    /// Its linearizable reads go to the leader, and its sequential reads to the server.
    map: Map,
    probes: DistributedMap<String, u64>,
    load: Arc<Shared>,
    stop: Arc<AtomicBool>,
    meanwhile: JoinHandle<Result<u64>>,
}

/// What a reader has seen.
pub(super) struct Read {
    /// Number of single values that the server has answered.
    pub(super) values: u64,
    /// Whether the server had the same entries as the leader in the end. This need not hold while clients
    /// write.
    pub(super) equals_leader: bool,
}

impl Reader {
    /// Opens the session, and reads one key after the other until [`Reader::end`].
    pub(super) async fn begin(load: &Load, server: usize) -> Result<Self> {
        let load = load.shared.clone();
        let stop = Arc::new(AtomicBool::new(false));
        let (session, map) = load.clients.open(Some(&address(server))).await?;
        let probes = session.map(PROBES).await?;
        let reads = read(map.with_consistency(Consistency::Sequential), load.clone(), stop.clone());
        Ok(Reader { server, session, map, probes, load, stop, meanwhile: tokio::spawn(reads) })
    }

    /// Reads all entries from the server itself, and from the leader. Both must have all writes that are
    /// acknowledged by now.
    pub(super) async fn end(self, servers: &Servers) -> Result<Read> {
        let Reader { server, session, map, probes, load, stop, meanwhile } = self;
        stop.store(true, Ordering::Relaxed);
        let values = meanwhile.await??.min(servers.fresh_status(server).await?.counters.queries_answered);
        for attempt in 0..ATTEMPTS {
            let before = load.record.lock().acknowledged();
            // A sequential read sees the session's own last write, and so everything before that.
            probes.put("probe", &attempt).await?;
            let answered = servers.fresh_status(server).await?.counters.queries_answered;
            let own = map.with_consistency(Consistency::Sequential).entries().await?;
            load.record.lock().check(&before, &own).context(address(server))?;
            if servers.fresh_status(server).await?.counters.queries_answered > answered {
                let before = load.record.lock().acknowledged();
                let of_leader = map.entries().await?;
                load.record.lock().check(&before, &of_leader)?;
                // A session that can't be closed ends by its timeout.
                let _ = session.close().await;
                return Ok(Read { values, equals_leader: own == of_leader });
            }
        }
        bail!("{} answers no reads", address(server))
    }
}

/// Reads single keys until `stop` is set. Each value must have been written, and none may be older than the
/// last one of its key.
async fn read(map: Map, load: Arc<Shared>, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut seen = BTreeMap::new();
    let mut read = 0;
    let mut turn = 0;
    while !stop.load(Ordering::Relaxed) {
        turn += 1;
        let Some(key) = load.record.lock().some_key(turn * 7) else {
            tokio::task::yield_now().await;
            continue;
        };
        // A read may fail while the server is down.
        let Ok(value) = map.get(&key).await else { continue };
        let number = value.map_or(Ok(0), |bytes| load.record.lock().number(&key, &bytes))?;
        let before = seen.insert(key.clone(), number).unwrap_or(0);
        ensure!(number >= before, "SERVED: {key} went back from write {before} to write {number}");
        read += 1;
        tokio::time::sleep(BETWEEN_READS).await;
    }
    Ok(read)
}
