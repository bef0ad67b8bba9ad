//! Clients that keep an etcd lease alive and use it to contend for a lock.
//!
//! After a keep-alive is confirmed, the lease counts as *valid* for its TTL, measured from just before the
//! keep-alive was sent. All processes share one clock. Any response that arrives while the lease is valid
//! must show that the lease and its keys still exist.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use atomix_etcd::wire::messages as m;
use axum::body::Bytes;
use futures_util::{StreamExt as _, stream};
use rand::rngs::Xoshiro256PlusPlus as Random;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};

use super::actors::{PATIENCE, PAUSE, World};
use crate::etcd::servers::{PUT, RANGE};
use crate::task::Result;

/// All keys of the holders begin with this. It lies outside the keys of the history.
const PREFIX: &str = "held";
/// Cluster time counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// A lease, as its holder knows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    valid_until: Instant,
    /// Whether the holder relies on the lock.
    has_lock: bool,
}

impl World {
    /// Takes one lease after the other.
    pub(super) async fn hold(&self, mut random: Random) -> Result<()> {
        while !self.is_over.load(SeqCst) {
            let (sent, request) =
                (Instant::now(), m::LeaseGrantRequest { id: 0, ttl: random.random_range(2..=4) });
            let grant =
                self.any(&mut random).call::<m::LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", request);
            let Ok(Ok(m::LeaseResponse { id, ttl, .. })) = timeout(PATIENCE, grant).await else {
                sleep(PAUSE).await;
                continue;
            };
            self.leases.lock().insert(id, Lease { valid_until: sent, has_lock: false });
            self.confirm(id, sent, ttl);
            let its_random = Random::seed_from_u64(random.random());
            tokio::select! {
                ended = self.keep_alive(id, its_random) => ended?,
                ended = self.use_lease(id, &mut random) => ended?,
            }
            self.give_up(id, &mut random).await?;
        }
        Ok(())
    }

    fn confirm(&self, id: i64, sent: Instant, seconds: i64) {
        let until = sent + Duration::from_secs(seconds.unsigned_abs()) - ROUNDING;
        self.leases.lock().entry(id).and_modify(|lease| lease.valid_until = lease.valid_until.max(until));
    }

    fn is_valid(&self, id: i64) -> bool {
        self.leases.lock().get(&id).is_some_and(|lease| Instant::now() < lease.valid_until)
    }

    /// Returns when the lease has ended.
    async fn keep_alive(&self, id: i64, mut random: Random) -> Result<()> {
        loop {
            sleep(Duration::from_millis(random.random_range(20..700))).await;
            let (sent, client) = (Instant::now(), self.any(&mut random));
            let renew = async {
                let requests = stream::iter([m::LeaseId { id }]).chain(stream::pending());
                let answers =
                    client.stream::<m::LeaseResponse>("/etcdserverpb.Lease/LeaseKeepAlive", requests);
                answers.await.ok()?.next().await?.ok()
            };
            let Ok(Some(m::LeaseResponse { ttl, .. })) = timeout(PATIENCE, renew).await else { continue };
            if ttl == 0 {
                ensure!(!self.is_valid(id), "lease {id:x} has ended within its validity");
                self.history.lock().count("leases that ended while their holder was cut off");
                return Ok(());
            }
            self.confirm(id, sent, ttl);
            self.history.lock().count("keep-alives");
        }
    }

    /// Puts a key with the lease, takes the lock, and checks both keys for a while.
    async fn use_lease(&self, id: i64, random: &mut Random) -> Result<()> {
        let put = m::PutRequest { key: own_key(id), lease: id, ..Default::default() };
        if !matches!(timeout(PATIENCE, self.any(random).call::<m::PutResponse>(PUT, put)).await, Ok(Ok(_))) {
            return Ok(());
        }
        let key = loop {
            // A call that the holder gives up is withdrawn, perhaps after the holder has asked again elsewhere.
            let patience = Duration::from_millis(random.random_range(1..2_000));
            let request = m::LockRequest { name: format!("{PREFIX}-lock").into(), lease: id };
            match timeout(patience, self.any(random).call::<m::LockResponse>("/v3lockpb.Lock/Lock", request))
                .await
            {
                Ok(Ok(held)) => break held.key,
                _ if self.is_over.load(SeqCst) => return Ok(()),
                _ => sleep(PAUSE).await,
            }
        };
        self.leases.lock().entry(id).and_modify(|lease| lease.has_lock = true);
        self.history.lock().count("locks");
        let end = Instant::now() + Duration::from_millis(random.random_range(0..1_200));
        loop {
            let holders = self.holders();
            ensure!(holders.len() <= 1, "the leases {holders:x?} hold the lock together");
            for key in [key.clone(), own_key(id)] {
                let is_missing = self.count(key.clone(), Bytes::new(), random).await == Some(0);
                ensure!(
                    !is_missing || !self.is_valid(id),
                    "{key:?} is missing within the validity of its lease"
                );
            }
            if end <= Instant::now() {
                break;
            }
            sleep(PAUSE).await;
        }
        if random.random_bool(0.7) {
            self.leases.lock().entry(id).and_modify(|lease| lease.has_lock = false);
            let unlock =
                self.any(random).call::<m::HeaderOnly>("/v3lockpb.Lock/Unlock", m::UnlockRequest { key });
            let _ = timeout(PATIENCE, unlock).await;
        }
        Ok(())
    }

    fn holders(&self) -> Vec<i64> {
        let (leases, now) = (self.leases.lock(), Instant::now());
        leases
            .iter()
            .filter(|(_, lease)| lease.has_lock && now < lease.valid_until)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Revokes a lease. Sometimes the holder falls silent instead, and relies on the lock for the rest of its validity.
    async fn give_up(&self, id: i64, random: &mut Random) -> Result<()> {
        if random.random_bool(0.1) {
            self.history.lock().count("holders that fell silent");
            return Ok(());
        }
        self.leases.lock().remove(&id);
        let revoke =
            self.any(random).call::<m::HeaderOnly>("/etcdserverpb.Lease/LeaseRevoke", m::LeaseId { id });
        if let Ok(Ok(_)) = timeout(PATIENCE, revoke).await {
            ensure!(
                self.count(own_key(id), Bytes::new(), random).await != Some(1),
                "a key outlives lease {id:x}"
            );
            self.history.lock().count("revoked leases");
        }
        Ok(())
    }

    /// Counts keys by a linearizable read. `None` without an answer.
    async fn count(&self, key: Bytes, range_end: Bytes, random: &mut Random) -> Option<i64> {
        let request = m::RangeRequest { key, range_end, count_only: true, ..Default::default() };
        Some(
            timeout(PATIENCE, self.any(random).call::<m::RangeResponse>(RANGE, request))
                .await
                .ok()?
                .ok()?
                .count,
        )
    }

    /// Waits until the leases of silent holders have ended, with their keys.
    pub(super) async fn await_expiry(&self, mut random: Random) {
        while self.count(PREFIX.into(), format!("{PREFIX}~").into(), &mut random).await != Some(0) {
            sleep(PAUSE).await;
        }
    }
}

fn own_key(lease: i64) -> Bytes {
    format!("{PREFIX}/{lease:x}").into()
}
