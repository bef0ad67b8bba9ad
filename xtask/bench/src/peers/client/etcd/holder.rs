//! An etcd client that holds a lease, a lock and a watch. If its connection closes, it connects to the next
//! member.

use std::time::Duration;

use bytes::Bytes;
use harness::task::Result;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::messages::{Lease, Lock, LockResponse, Renewal};
use super::{Call, Etcd, framed};
use crate::peers::client::{Client as _, Holder};

/// The default of `concurrency.NewSession` in etcd's Go client, which renews a lease after a third of it.
const LEASE: Duration = Duration::from_secs(60);
/// Pause before a failed write is repeated, as in the Go client.
const RETRY: Duration = Duration::from_millis(25);

pub(crate) struct EtcdHolder<const IS_SECURE: bool> {
    /// The first member has the connection.
    members: Vec<String>,
    name: String,
    lease: i64,
    period: Duration,
    lock_key: String,
    etcd: Etcd<IS_SECURE>,
    watch: Call,
    renewals: JoinSet<Result<()>>,
}

impl<const IS_SECURE: bool> EtcdHolder<IS_SECURE> {
    /// Renews the lease over the present connection, for the first time after `pause`.
    fn keep_alive(&mut self, pause: Duration) {
        let etcd = self.etcd.clone();
        let renewal = Renewal { id: self.lease };
        let period = self.period;
        self.renewals = JoinSet::from_iter([async move {
            sleep(pause).await;
            let mut due = Instant::now();
            let mut call = etcd.start("etcdserverpb.Lease/LeaseKeepAlive", renewal.clone(), false).await?;
            loop {
                ensure!(call.next::<Lease>().await?.seconds > 0, "the lease has expired");
                due += period;
                sleep_until(due).await;
                call.requests.send_data(framed(&renewal)?, false)?;
            }
        }]);
    }

    async fn reconnect(&mut self) -> Result<()> {
        self.members.rotate_left(1);
        let etcd = Etcd::<IS_SECURE>::connect(&self.members[0]).await?;
        self.watch = etcd.watch(&self.name).await?;
        self.etcd = etcd;
        self.keep_alive(self.period);
        Ok(())
    }

    async fn write_until_done(&mut self) {
        while self.etcd.put(&self.name, &Bytes::from_static(b"x")).await.is_err() {
            let is_connected = self.etcd.connection.clone().ready().await.is_ok();
            if is_connected || self.reconnect().await.is_err() {
                sleep(RETRY).await;
            }
        }
    }
}

impl<const IS_SECURE: bool> Holder for EtcdHolder<IS_SECURE> {
    async fn join(members: Vec<String>, name: String, session_timeout: Option<Duration>) -> Result<Self> {
        let timeout = session_timeout.unwrap_or(LEASE);
        let etcd = Etcd::<IS_SECURE>::connect(&members[0]).await?;
        let lease = etcd.grant(timeout.as_secs() as i64).await?;
        let LockResponse { key: lock_key } =
            etcd.call("v3lockpb.Lock/Lock", Lock { name: name.clone(), lease }).await?;
        let watch = etcd.watch(&name).await?;
        let renewals = JoinSet::new();
        let mut holder =
            EtcdHolder { members, name, lease, period: timeout / 3, lock_key, etcd, watch, renewals };
        holder.keep_alive(Duration::ZERO);
        Ok(holder)
    }

    fn has_lost(&mut self) -> bool {
        self.renewals.try_join_next().is_some()
    }

    /// A follower forwards a write to the dead leader, and reports the loss only after 7 s. So the write is
    /// repeated as soon as there is a new leader, which is the best that a program's own timeout could do.
    async fn write(&mut self, mut elected: watch::Receiver<bool>) -> Result<()> {
        tokio::select! {
            () = self.write_until_done() => return Ok(()),
            seen = elected.wait_for(|is_elected| *is_elected) => drop(seen?),
        }
        self.write_until_done().await;
        Ok(())
    }

    async fn confirm(&mut self) -> Result<()> {
        Etcd::<IS_SECURE>::changed(&mut self.watch).await?;
        self.etcd.get(&self.lock_key).await.map(drop)
    }
}
