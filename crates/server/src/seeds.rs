//! Resolves the seeds to addresses, at startup and then every two seconds.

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

/// The pause between two rounds of lookups, which is also the timeout for a whole round.
const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Seeds {
    transport: Arc<dyn Transport>,
    /// The addresses from each seed's last successful lookup.
    found: BTreeMap<Address, Vec<Address>>,
    prefers_ipv6: bool,
}

impl Seeds {
    pub(crate) fn new(transport: Arc<dyn Transport>, seeds: &[Address], own: &Address) -> Self {
        // Until a seed resolves, represent it by a placeholder address at which no server responds. This
        // prevents a cluster from forming without the servers behind that seed.
        let unknown =
            |seed: &Address| (seed.clone(), vec![Address::new(format!("{seed} (no address found)"))]);
        Seeds { transport, found: seeds.iter().map(unknown).collect(), prefers_ipv6: is_ipv6(own.as_str()) }
    }

    /// Resolves all seeds and returns their addresses. A seed whose lookup fails keeps its previous
    /// addresses.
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

    /// Periodically resolves the seeds and sends their addresses to the event loop, until the loop stops.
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

/// Keeps only the addresses of the preferred IP version, or all addresses if there are none of that version.
///
/// A name such as `localhost` has both an IPv4 and an IPv6 address, but its server listens on only one of
/// them.
fn of_one_family(found: Vec<String>, prefers_ipv6: bool) -> Vec<Address> {
    let (preferred, others): (Vec<_>, Vec<_>) = found.into_iter().partition(|it| is_ipv6(it) == prefers_ipv6);
    let chosen = if preferred.is_empty() { others } else { preferred };
    chosen.into_iter().map(Address::new).collect()
}
