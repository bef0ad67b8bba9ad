//! The clients in the etcd fault test. Each one uses a random gateway, and switches gateways after a failure.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::Duration;

use atomix_etcd::wire::client::Client;
use atomix_etcd::wire::messages as m;
use axum::body::Bytes;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Random;
use tokio::time::{Instant, sleep, timeout};

use super::history::{Answer, Claim, History, KEYS, Outcome, SIGNATURE, Write, cell_of, state_of};
use super::holders::Lease;
use crate::etcd::servers::{COMPACT, PUT, RANGE, TXN, WATCH};
use crate::task::Result;

/// Time after which a client leaves a silent server. Some freezes last longer, and some don't.
pub(super) const PATIENCE: Duration = Duration::from_millis(1_500);
pub(super) const PAUSE: Duration = Duration::from_millis(20);
/// Length of the values. With it, a watch that catches up needs several responses.
const VALUE_BYTES: usize = 3_000;

/// What the clients share.
pub(super) struct World {
    pub(super) clients: Vec<Client>,
    pub(super) history: Mutex<History>,
    /// The leases that holders have not revoked.
    pub(super) leases: Mutex<BTreeMap<i64, Lease>>,
    /// Highest revision in an answer.
    pub(super) answered: AtomicI64,
    pub(super) is_over: AtomicBool,
    /// The final revision, or zero before it is known.
    pub(super) last: AtomicI64,
}

fn key(number: usize) -> Bytes {
    number.to_string().into()
}

fn all_keys(revision: i64) -> m::RangeRequest {
    m::RangeRequest { key: key(0), range_end: key(KEYS), revision, ..Default::default() }
}

fn revision_of(header: Option<&m::Header>) -> i64 {
    header.map_or(0, |header| header.revision)
}

impl World {
    pub(super) fn any(&self, random: &mut Random) -> &Client {
        &self.clients[random.random_range(0..self.clients.len())]
    }

    fn has_reached_the_end(&self, revision: i64) -> bool {
        (1..=revision).contains(&self.last.load(SeqCst))
    }

    /// Writes and reads.
    pub(super) async fn work(&self, mut random: Random) -> Result<()> {
        let mut seen = [0; KEYS];
        while !self.is_over.load(SeqCst) {
            let client = self.any(&mut random);
            let key = random.random_range(0..SIGNATURE);
            let write = match random.random_range(0..10) {
                0..3 => Some(Write::Put(key)),
                3 => Some(Write::Delete(key..random.random_range(key + 1..=SIGNATURE))),
                4..6 => Some(Write::Swap(key, seen[key])),
                _ => None,
            };
            let floor = self.answered.load(SeqCst);
            let Ok(Some((revision, outcome))) = timeout(PATIENCE, self.call(client, write)).await else {
                self.history.lock().count("calls without an answer");
                sleep(PAUSE).await;
                continue;
            };
            if let Outcome::Read(state) = &outcome {
                seen = state.map(|cell| cell.map_or(0, |cell| cell.modified));
            }
            self.answered.fetch_max(revision, SeqCst);
            {
                let mut history = self.history.lock();
                let begun = history.writes.len();
                history.answers.push(Answer { floor, revision, begun, outcome });
            }
            // Half of the calls follow at once, because a stale read shows only right after a write.
            if random.random_bool(0.5) {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn call(&self, client: &Client, write: Option<Write>) -> Option<(i64, Outcome)> {
        let Some(write) = write else {
            let read: m::RangeResponse = client.call(RANGE, all_keys(0)).await.ok()?;
            return Some((
                revision_of(read.header.as_ref()),
                Outcome::Read(Box::new(state_of(&read.kvs).expect("keys and values are numbers"))),
            ));
        };
        let number = {
            let mut history = self.history.lock();
            history.writes.push(write.clone());
            history.writes.len() - 1
        };
        let put = |at| m::PutRequest {
            key: key(at),
            value: format!("{number:<VALUE_BYTES$}").into(),
            ..Default::default()
        };
        let step = |at| m::RequestOp { request_put: Some(put(at).into()), ..Default::default() };
        let (compare, first) = match write {
            Write::Put(at) => {
                let done: m::PutResponse = client.call(PUT, put(at)).await.ok()?;
                return Some((revision_of(done.header.as_ref()), Outcome::Written(number, true)));
            }
            Write::Delete(keys) => {
                let delete =
                    m::DeleteRangeRequest { key: key(keys.start), range_end: key(keys.end), prev_kv: false };
                (vec![], m::RequestOp { request_delete_range: Some(delete.into()), ..Default::default() })
            }
            Write::Swap(at, mod_revision) => {
                (vec![m::Compare { key: key(at), target: 2, mod_revision, ..Default::default() }], step(at))
            }
        };
        let txn = m::TxnRequest { compare, success: vec![first, step(SIGNATURE)], failure: vec![] };
        let done: m::TxnResponse = client.call(TXN, txn).await.ok()?;
        Some((revision_of(done.header.as_ref()), Outcome::Written(number, done.succeeded)))
    }

    /// Reads the state at each revision, and compacts some of what it has read.
    pub(super) async fn audit(&self, mut random: Random) -> Result<()> {
        let mut audited = 0;
        let mut compaction = Instant::now();
        while !self.has_reached_the_end(audited) {
            let client = self.any(&mut random);
            let goal = self.answered.load(SeqCst).max(self.last.load(SeqCst));
            let read =
                |revision| timeout(PATIENCE, client.call::<m::RangeResponse>(RANGE, all_keys(revision)));
            let mut reads = stream::iter(audited + 1..=goal).map(read).buffered(64);
            while let Some(Ok(Ok(read))) = reads.next().await {
                self.history.lock().states.push(state_of(&read.kvs)?);
                audited += 1;
            }
            if compaction <= Instant::now() {
                compaction = Instant::now() + Duration::from_millis(random.random_range(200..6_000));
                let request =
                    m::CompactionRequest { revision: audited - random.random_range(0..3), physical: false };
                if let Ok(Ok(_)) = timeout(PATIENCE, client.call::<m::HeaderOnly>(COMPACT, request)).await {
                    self.history.lock().count("compactions");
                }
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Watches some keys up to the final revision. Sometimes it begins again in the past.
    pub(super) async fn watch(&self, keys: Range<usize>, mut random: Random) -> Result<()> {
        let mut next = 2;
        while !self.has_reached_the_end(next - 1) {
            if random.random_bool(0.3) && !self.is_over.load(SeqCst) {
                next = (next - random.random_range(0..2_000)).max(2);
            }
            let stay = Duration::from_millis(random.random_range(50..4_000));
            if let Ok(followed) = timeout(stay, self.follow(self.any(&mut random), &keys, &mut next)).await {
                followed?;
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Records what one stream claims, until it ends. It asks for progress all the time.
    async fn follow(&self, client: &Client, keys: &Range<usize>, next: &mut i64) -> Result<()> {
        let range_end = if keys.len() == 1 { Bytes::new() } else { key(keys.end) };
        let create = m::WatchCreateRequest {
            key: key(keys.start),
            range_end,
            start_revision: *next,
            prev_kv: true,
            ..Default::default()
        };
        let progress = m::WatchRequest { progress_request: Some(m::Empty {}), ..Default::default() };
        let first =
            [m::WatchRequest { create_request: Some(create), ..Default::default() }, progress.clone()];
        let later = stream::repeat(progress).then(async |request| {
            sleep(5 * PAUSE).await;
            request
        });
        let Ok(mut responses) =
            client.stream::<m::WatchResponse>(WATCH, stream::iter(first).chain(later)).await
        else {
            return Ok(());
        };
        while let Some(Ok(response)) = responses.next().await {
            if response.canceled {
                ensure!(response.compact_revision > *next, "a watch from {next} was cancelled: {response:?}");
                self.history.lock().count("watches that ended as compacted");
                *next = response.compact_revision;
                return Ok(());
            }
            if response.created {
                continue;
            }
            let event = |event: &m::Event| {
                let kv = event.kv.as_ref().ok_or("an event has no key")?;
                let ((key, cell), previous) =
                    (cell_of(kv)?, event.prev_kv.as_ref().map(cell_of).transpose()?);
                Ok((kv.mod_revision, key, cell, previous.and_then(|(_, cell)| cell)))
            };
            let events = response.events.iter().map(event).collect::<Result<Vec<_>>>()?;
            let end = revision_of(response.header.as_ref()) + 1;
            let mut history = self.history.lock();
            history.count(if events.is_empty() { "reports of progress" } else { "responses with events" });
            history.claims.push(Claim { keys: keys.clone(), revisions: *next..end, events });
            *next = end;
        }
        Ok(())
    }
}
