//! Measures what a linearizable read costs the leader as the clients are spread over more members.

use std::sync::Arc;

use harness::task::Result;

use super::round::{Round, WARM_UP};
use super::row::Row;
use crate::measure::workers::for_each;
use crate::peers::client::atomix::Atomix;
use crate::peers::load::{ClosedLoop, KEYS, VALUE_BYTES, and_close, fill};
use crate::peers::outage::ready;

/// Divides evenly among one, three and five members.
const CLIENTS: usize = 30;

impl Round<'_> {
    pub(super) async fn run_at_members(&mut self) {
        if self.wants(Row::Members) {
            let measured = self.read_at_members().await;
            self.record_failure(Row::Members, measured);
        }
    }

    async fn read_at_members(&mut self) -> Result<()> {
        let mut cluster = self.fresh::<Atomix>(5).await?;
        let leader = ready::<Atomix>(&mut cluster).await?;
        let mut members = cluster.addresses();
        members.swap(0, leader);
        fill::<Atomix>(&members, 0..KEYS, VALUE_BYTES, 128).await?;
        let servers = vec![cluster.pids()[leader]];
        let load =
            ClosedLoop { workers: 8 * CLIENTS, warm_up: WARM_UP, length: self.options.seconds, servers };
        for (row, used) in [(Row::Members, 1), (Row::AtThreeMembers, 3), (Row::AtFiveMembers, 5)] {
            let used = members[..used].to_vec();
            let connect = move |number: usize| {
                let member = used[number % used.len()].clone();
                async move { <Atomix>::reading_at(&member).await.map(Arc::new) }
            };
            let before = answered(&members).await?;
            let measured =
                and_close(async { load.reads(&for_each(0..CLIENTS, 16, connect).await?).await }).await?;
            let after = answered(&members).await?;
            let counts = Vec::from_iter(after.iter().zip(before).map(|(after, before)| after - before));
            self.record(
                row,
                Some(measured.cost.servers_micros),
                &format!("µs; answered {counts:?}; {measured}"),
            );
        }
        Ok(())
    }
}

/// Returns how many queries each member has answered.
async fn answered(members: &[String]) -> Result<Vec<u64>> {
    let mut counts = Vec::new();
    for member in members {
        counts.push(<Atomix>::status(member).await?.counters.queries_answered);
    }
    Ok(counts)
}
