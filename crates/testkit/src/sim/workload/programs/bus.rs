//! A workload for the message bus. Clients register their addresses and services, and send requests to each
//! other.

use std::time::Duration;

use atomix_messaging::bus::Bus;
use atomix_messaging::bus::op::{Leave, Place, Show};
use atomix_resource::{Handle, Sharing, View};

use super::bus_calls::Peer;
use super::{Pass, User};
use crate::sim::checks::{Check, Invariant};
use crate::sim::run::settings::MILLISECOND;

/// Number of registrations before a client opens the bus again.
const ROUNDS: usize = 6;
/// Names of the services.
const NAMES: [&str; 2] = ["one", "two"];
/// Pause between two steps of the connections.
const PAUSE: u64 = 20 * MILLISECOND;

impl User {
    /// Registers a client, looks at all registrations, and sends requests.
    pub(super) async fn listen(&mut self) -> Pass {
        let opened = Handle::<Bus>::open(&self.session, "/sim/current/bus", &(), Sharing::Own).await?;
        let bus = opened.present();
        let view = View::new(bus.clone()).await?;
        let own = (bus.session().id(), bus.instance());
        let identity = self.random.next();
        let mut peer = Peer::new(self.results.clone(), identity);
        for _ in 0..ROUNDS {
            peer.names = NAMES.into_iter().filter(|_| self.random.chance(0.6)).map(String::from).collect();
            let place = Place { address: identity.to_string(), identity, names: peer.names.clone() };
            let Ok((_, true)) = bus.command_delivered(&Show { place: place.clone() }).await else { break };
            let is_known = view.last_known().get(&own) == Some(&place) || !view.is_confirmed();
            check!(Invariant::ResourceGuarantees, is_known, "a client does not see its own place {own:?}")?;
            self.call(&mut peer, &view).await?;
            self.think().await?;
        }
        bus.command(&Leave {}).await?;
        view.refresh().await?;
        let stays = view.last_known().contains_key(&own) && view.is_confirmed();
        Ok(check!(Invariant::ResourceGuarantees, !stays, "a place stays after its client has left {own:?}")?)
    }

    /// Sends some requests, and answers those of others until all own requests have ended.
    async fn call(&mut self, peer: &mut Peer, view: &View<Bus>) -> Check {
        let mut left = self.random.below(20);
        while left > 0 || !peer.asked.is_empty() {
            let now = Duration::from_micros(self.session.now().0);
            left = if self.rests() { 0 } else { left };
            if left > 0 {
                left -= 1;
                let name = NAMES[self.random.below(2) as usize];
                peer.ask(now, &mut self.random, name);
            }
            peer.step(now, &mut self.random, view)?;
            self.sleep(PAUSE).await;
        }
        Ok(())
    }
}
