//! [`Invariant::LastingValidity`]: when there are no faults, busy clients keep their sessions valid, even if
//! resource calls are slow.
//!
//! The clients continue their workloads for several session timeouts. Meanwhile, one extra client publishes a
//! steady stream of atomic topic messages to another, so that the subscriber almost always has an event to
//! acknowledge.

use std::cell::RefCell;
use std::collections::BTreeMap;

use atomix_messaging::topic::Topic;
use atomix_messaging::topic::op::{Publish, Subscribe};
use atomix_protocol::envelope::{Envelope, OpenResource, Sharing};
use atomix_protocol::{InstanceId, LocalTime, SessionId, Term};
use atomix_raft::Raft;
use atomix_resource::Resource;
use atomix_session::core::Core;
use bytes::Bytes;

use crate::sim::checks::{Check, Failure, Invariant, Subject};
use crate::sim::faults::Class;
use crate::sim::nodes::client::Client;
use crate::sim::nodes::server::Server;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;
use crate::sim::workload::operation::{Call, read_opened};

/// Share of the runs that have this check. It takes longer than all their other phases.
const SHARE: f64 = 0.1;
/// That share among the runs with lasting slow calls.
const SLOW_SHARE: f64 = 0.5;
/// Duration of the check, in the longest session timeouts.
const TIMEOUTS: u64 = 3;
/// Maximum number of the publisher's commands in progress.
const OUTSTANDING: usize = 2;

/// The validity of each session when the check began. A session counts from its first renewal on, because a
/// fault may have shortened the validity before that.
type Validities = RefCell<BTreeMap<SessionId, LocalTime>>;

impl World {
    /// Keeps the cluster busy, and watches the validity of all sessions.
    pub(crate) fn expect_lasting_validity(&mut self) -> Check {
        let mut random = Random::stream(self.seed, Component::End, u64::MAX - 1);
        let has_topics = self.model.reference.table.levels().of(Topic::KIND) > 0;
        let has_room = self.settings.server_sessions > self.clients.len() * 2;
        let is_slow = self.faults.has(Class::LastingSlowCalls);
        let share = if is_slow { SLOW_SHARE } else { SHARE };
        if self.profile != Profile::Full || !has_topics || !has_room || !random.chance(share) {
            return Ok(());
        }
        self.trace.change(self.now, || "end phase: busy clients must keep their sessions valid".into());
        let [subscriber, publisher] = [1, 2].map(|visitor| self.settings.clients + visitor);
        if let Some(subscribed) = self.open_topic(subscriber)?
            && self.call(subscriber, Call::new(&Subscribe {}).encode(subscribed))?.is_some()
            && let Some(topic) = self.open_topic(publisher)?
        {
            self.watch_validity(subscriber, (publisher, topic), &mut random)?;
        }
        self.stop_client(subscriber);
        self.stop_client(publisher);
        if is_slow { self.end_all() } else { Ok(()) }
    }

    fn watch_validity(
        &mut self,
        subscriber: usize,
        (publisher, topic): (usize, InstanceId),
        random: &mut Random,
    ) -> Check {
        // The subscriber's session is new, and its first renewal is the one that the messages could delay.
        let first = self.clients[subscriber].session.id.map(|session| (session, LocalTime::ZERO));
        let validities = Validities::new(first.into_iter().collect());
        let Some(term) = self.leader().and_then(|leader| self.servers[leader].raft()).map(Raft::term) else {
            return Ok(());
        };
        // A fault has left a higher term at a server, which will depose the leader when the two meet.
        if self.servers.iter().filter_map(Server::raft).any(|raft| raft.term() > term) {
            return Ok(());
        }
        let timeout = self.settings.session_timeout.1.min(self.settings.longest_granted);
        let end = self.now + TIMEOUTS * timeout;
        let heartbeat = self.settings.heartbeat.as_micros() as Time;
        let pause = random.range(heartbeat / 4, heartbeat);
        let publish = Call::new(&Publish { message: Bytes::new(), is_atomic: true }).encode(topic);
        self.begin_slow_calls(random);
        while self.now < end {
            if self.clients[publisher].outstanding() < OUTSTANDING {
                self.with_client(publisher, |client, context| {
                    _ = client.submit_bytes(publish.clone(), context)
                })?;
            }
            let lapsed =
                |world: &World| world.clients.iter().position(|client| world.has_lapsed(client, &validities));
            self.run(self.now + pause, |world| lapsed(world).is_some())?;
            // A hand-over for a priority is no fault, but the shortest sessions don't outlast an election.
            if self.hands_over(term) {
                return Ok(());
            }
            self.check_term_stays(term)?;
            if let Some(client) = lapsed(self) {
                return fail!(Invariant::LastingValidity, "the validity of its session has run out")
                    .at_client(client);
            }
        }
        self.coverage.count(Situation::BusySessionsValid, 1);
        self.coverage.count(Situation::SlowCallsHarmless, self.faults.has(Class::LastingSlowCalls).into());
        Ok(())
    }

    /// Whether a leader hands over, or has done so since this term.
    fn hands_over(&self, term: Term) -> bool {
        let mut rafts = self.servers.iter().filter_map(Server::raft);
        rafts.any(|raft| raft.is_handing_over() || raft.term() > term && raft.began_by_transfer())
    }

    /// Whether a session that the cluster serves was renewed during the check, and is invalid now.
    fn has_lapsed(&self, client: &Client, validities: &Validities) -> bool {
        let Some((session, valid_until)) = client.session.id.zip(client.ask_core(Core::valid_until)) else {
            return false;
        };
        let is_renewed = valid_until > *validities.borrow_mut().entry(session).or_insert(valid_until);
        is_renewed && valid_until <= client.clock.read(self.now) && client.served(&self.model).is_some()
    }

    /// Starts a visitor, and opens the topic. Returns `None` if its session has ended first.
    fn open_topic(&mut self, visitor: usize) -> Result<Option<InstanceId>, Failure> {
        self.stop_client(visitor);
        self.clients[visitor].active = false;
        self.start_client(visitor)?;
        self.run(self.progress_deadline(), |world| world.clients[visitor].session.id.is_some())?;
        let open = Envelope::Open(OpenResource {
            path: "/sim/steady".into(),
            kind: Topic::KIND.into(),
            configuration: Bytes::new(),
            sharing: Sharing::Shared,
        });
        Ok(self
            .call(visitor, open.encode())?
            .and_then(|reply| read_opened(&reply))
            .map(|(instance, _)| instance))
    }

    /// Runs a command of a client, and returns its reply.
    fn call(&mut self, visitor: usize, command: Bytes) -> Result<Option<Bytes>, Failure> {
        let mut sequence = None;
        self.with_client(visitor, |client, context| sequence = client.submit_bytes(command, context))?;
        self.run(self.progress_deadline(), |world| world.clients[visitor].outstanding() == 0)?;
        let record = self.clients[visitor].record(&self.model);
        Ok(record.zip(sequence).and_then(|(record, sequence)| record.effect(sequence)?.reply.clone()))
    }
}
