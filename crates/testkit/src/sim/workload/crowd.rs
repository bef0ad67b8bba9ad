//! The *crowd*, which is a large number of idle clients that only keep their sessions alive.
//!
//! Some code runs only in a cluster with many sessions. The leader invites clients to keep spare connections
//! from 64 sessions on, and it takes at least 50 reconnects to make a storm that postpones expiry. A few seeds
//! therefore add a crowd to their ordinary clients, which then keep spare connections too. The crowd is
//! present during the faults, and leaves after the checks in [`crate::sim::checks::crowd`].

use std::ops::Range;
use std::time::Duration;

use atomix_protocol::LinkId;
use atomix_protocol::client::ClientRequest;
use atomix_protocol::codec::Frame;
use bytes::Bytes;

use crate::sim::devices::network::Node;
use crate::sim::nodes::server::Machine;
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::{MILLISECOND, SECOND, Settings, Time};
use crate::sim::run::world::World;

/// The session timeout of the crowd's clients. A reconnect storm can only save sessions whose timeout is at
/// least three seconds.
pub(crate) const TIMEOUT: Time = 4 * SECOND;
/// The mean time until a client of the crowd notices that its session ended, and opens the next one.
pub(crate) const THINK: Time = 2 * SECOND;

const SIZE: usize = 96;
/// The share of seeds that have a crowd, among those whose settings allow one.
const SHARE: f64 = 0.1;
/// How long the faults should last in a run with a crowd. Clients wait for more than five seconds before they
/// open a spare connection.
const FAULT_TIME: Time = 30 * SECOND;
/// To reach `FAULT_TIME`, the faults may last for this multiple of the usual number of events.
const EVENT_FACTOR: u64 = 4;
/// The backlog that a server reports for each connection that it accepts during the faults.
const HANDSHAKE: Time = 15 * MILLISECOND;

/// Chooses the size of a seed's crowd, which is usually zero.
pub(crate) fn draw(seed: u64, settings: &Settings) -> usize {
    let has_room = settings.server_sessions > 4 * SIZE && settings.longest_granted >= TIMEOUT;
    let is_possible = has_room && settings.clients > 0 && settings.servers > 1;
    if is_possible && Random::stream(seed, Component::Crowd, 0).chance(SHARE) { SIZE } else { 0 }
}

impl Settings {
    /// Returns the client numbers of the crowd. They follow those of the ordinary clients and three visitors.
    pub(crate) fn crowd(&self) -> Range<usize> {
        let first = self.clients + 3;
        first..first + self.additions.crowd
    }
}

impl World {
    /// Returns whether the faults have lasted long enough. Without a crowd, that takes `events` events.
    pub(crate) fn has_had_faults(&self, events: u64) -> bool {
        let waits_for_spares = !self.settings.crowd().is_empty() && self.now < FAULT_TIME;
        self.scheduler.events >= if waits_for_spares { EVENT_FACTOR * events } else { events }
    }

    /// Tells a server that clients had to wait for it, as the real driver does.
    pub(crate) fn report_backlog(&mut self, server: Node, time: Time) {
        if let Some(Machine::Full(engine)) = self.servers[server].machine_mut() {
            engine.note_backlog(Duration::from_micros(time));
        }
    }

    /// Reports the cost of a TLS handshake, so that the faults also hit leaders that are postponing expiry.
    pub(crate) fn report_handshake(&mut self, server: Node) {
        if self.faults.enabled && !self.settings.crowd().is_empty() {
            self.report_backlog(server, HANDSHAKE);
        }
    }

    /// Watches the frames that a client sends, to count how often it switches to a spare connection.
    pub(crate) fn count_spare_use(&mut self, client: usize, link: LinkId, frame: &Bytes) {
        let marked = &mut self.clients[client].session.spares;
        match Frame::decode(frame) {
            Ok(Frame::Request(ClientRequest::Spare)) => _ = marked.insert(link),
            Ok(Frame::Request(ClientRequest::Attach(_))) if marked.remove(&link) => {
                self.coverage.count(Situation::SpareUsed, u64::from(self.faults.enabled));
            }
            _ => {}
        }
    }
}
