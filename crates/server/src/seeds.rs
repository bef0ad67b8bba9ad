//! Looks up the addresses of the seeds, at the start and then every two seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use atomix_engine::Input;
use atomix_protocol::Address;
use atomix_transport::Transport;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use crate::worker::Done;

/// Pause between two lookups, and the maximum wait for the lookups of all seeds.
const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Seeds {
    transport: Arc<dyn Transport>,
    /// Each seed with the addresses of its last successful lookup.
    found: BTreeMap<Address, Vec<Address>>,
    prefers_ipv6: bool,
}

impl Seeds {
    pub(crate) fn new(transport: Arc<dyn Transport>, seeds: &[Address], own: &Address) -> Self {
        // No server answers at such an address, so no cluster forms before each name has been found.
        let unknown =
            |seed: &Address| (seed.clone(), vec![Address::new(format!("{seed} (no address found)"))]);
        Seeds { transport, found: seeds.iter().map(unknown).collect(), prefers_ipv6: is_ipv6(own.as_str()) }
    }

    /// Returns the addresses of all seeds.
    pub(crate) async fn look_up(&mut self) -> Vec<Address> {
        let end = Instant::now() + INTERVAL;
        for (seed, known) in &mut self.found {
            match timeout_at(end, self.transport.resolve(seed.as_str())).await {
                Ok(Ok(found)) if !found.is_empty() => *known = of_one_family(found, self.prefers_ipv6),
                failed => debug!(%seed, ?failed, "a seed doesn't resolve to any address"),
            }
        }
        self.found.values().flatten().cloned().collect()
    }

    /// Reports the addresses to the event loop, until that has ended.
    pub(crate) async fn follow(mut self, done: UnboundedSender<Done>) {
        let report = async {
            loop {
                sleep(INTERVAL).await;
                _ = done.send(Ok(Input::Seeds(self.look_up().await)));
            }
        };
        tokio::select! {
            biased;
            () = done.closed() => {}
            () = report => {}
        }
    }
}

fn is_ipv6(address: &str) -> bool {
    address.starts_with('[')
}

/// A name such as `localhost` has an address of each family, but its server listens at only one of them.
fn of_one_family(found: Vec<String>, prefers_ipv6: bool) -> Vec<Address> {
    let (preferred, others): (Vec<_>, Vec<_>) = found.into_iter().partition(|it| is_ipv6(it) == prefers_ipv6);
    let chosen = if preferred.is_empty() { others } else { preferred };
    chosen.into_iter().map(Address::new).collect()
}
