//! Measures how long a cluster is unavailable after it starts, and after its leader fails.

use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::task::Result;
use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::client::Client;
use crate::peers::cluster::Cluster;
use crate::peers::load::connect;

const KEY: &str = "probe-key-0000000000";
static VALUE: Bytes = Bytes::from_static(b"x");
/// Time between two probes of a member.
const PERIOD: Duration = Duration::from_millis(2);
/// Time for which the probes run before the leader fails.
const LEAD_IN: Duration = Duration::from_secs(1);
const ATTEMPT: Duration = Duration::from_millis(1_500);

/// Waits until a new client has written through the leader. Returns the leader's number.
///
/// A client connects only after a member reports that it leads. So the back-off of client libraries is not
/// measured.
pub(crate) async fn ready<C: Client>(cluster: &mut Cluster<'_>) -> Result<usize> {
    let start = Instant::now();
    let mut polls = JoinSet::new();
    for (member, address) in cluster.addresses().into_iter().enumerate() {
        polls.spawn(async move {
            loop {
                let written = timeout(ATTEMPT, write_if_leader::<C>(&address)).await;
                match written.unwrap_or_else(|late| Err(late.into())) {
                    Ok(()) => return Ok(member),
                    Err(problem) if start.elapsed() > OPERATION_TIMEOUT => {
                        return Err(format!(
                            "no write within {OPERATION_TIMEOUT:?}: member {member}: {problem}"
                        ));
                    }
                    // Polls take processor time from a slow start. This pause adds at most 1 % to it.
                    Err(_) => sleep(PERIOD.max(start.elapsed() / 100)).await,
                }
            }
        });
    }
    loop {
        let polled = timeout(ATTEMPT, polls.join_next()).await;
        cluster.check()?;
        if let Ok(leader) = polled {
            return Ok(leader.ok_or("the cluster has no members")???);
        }
    }
}

async fn write_if_leader<C: Client>(address: &str) -> Result<()> {
    // A client library may pause after a refused connection.
    TcpStream::connect(address).await?;
    if !C::is_leader(address).await? {
        return Err("not the leader".into());
    }
    C::connect(address).await?.insert(KEY, &VALUE).await
}

/// Signals the leader while a client of each follower starts a write every 2 ms.
///
/// Returns the time from the signal to the first success of a write that started after it, and the number of
/// failed writes.
pub(crate) async fn failover<C: Client>(
    cluster: &mut Cluster<'_>,
    signal: Signal,
) -> Result<(Duration, usize)> {
    let leader = ready::<C>(cluster).await?;
    let mut followers = cluster.addresses();
    let address = followers.remove(leader);
    let clients = connect::<C>(&followers, followers.len()).await?;
    let mut ticks = interval(PERIOD);
    let mut writes = JoinSet::new();
    let mut failed = 0;
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let start = Instant::now();
    let mut signalled = None;
    while start.elapsed() < OPERATION_TIMEOUT {
        if signalled.is_none() && start.elapsed() > LEAD_IN {
            if !timeout(ATTEMPT, C::is_leader(&address)).await?? {
                return Err("the leader changed before the signal".into());
            }
            signalled = Some(Instant::now());
            cluster.signal(leader, signal)?;
            // A signal takes a moment to stop all threads. The old leader must not answer the next write.
            ticks.reset();
        }
        ticks.tick().await;
        let pause = move |()| signalled.map(|at| at.elapsed());
        for client in clients.clone() {
            writes.spawn(async move { client.put(KEY, &VALUE).await.map(pause) });
        }
        while let Some(write) = writes.try_join_next() {
            match write? {
                Ok(Some(pause)) => return Ok((pause, failed)),
                Ok(None) => {}
                Err(_) => failed += 1,
            }
        }
    }
    Err(format!("no write succeeded within {OPERATION_TIMEOUT:?}; {failed} failed").into())
}
