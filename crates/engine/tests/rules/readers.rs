//! Tests the limit on how long a read-only client can delay writers that wait for it to acknowledge events.

use std::time::Duration;

use atomix_messaging::topic::Topic;
use atomix_messaging::topic::op::{Publish, Subscribe};
use atomix_protocol::access::Right;
use atomix_protocol::client::{ClientRequest, ClientResponse, Consistency, OpenSession};
use atomix_protocol::codec::Frame;
use atomix_protocol::limits::{READER_SESSION_TIMEOUT, SESSION_TIMEOUT_MAX};
use atomix_protocol::question::Delivered;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{EntryNumber, InstanceId};
use atomix_resource::Resource;
use atomix_resource::permissions::op::{Add as AddRules, Remove};
use atomix_session::SessionEnd;
use atomix_variables::long::Long;
use bytes::Bytes;

use crate::support::access_rules::{Open, certificate, opening, rule};
use crate::support::single_server::{client, header, open};
use crate::support::world::{CLIENTS, World};

const NEWS: &str = "/app/news";
/// Longest delay of a writer in virtual time: the timeout of readers, and time for a few entries.
const BOUND: Duration = READER_SESSION_TIMEOUT.saturating_add(Duration::from_millis(500));

impl World {
    /// Starts the client `watcher`, which asks for the longest timeout.
    fn patient_client(&mut self) -> usize {
        self.certificates.insert(CLIENTS + self.clients.len(), certificate("watcher"));
        let client = self.client_with(|_, options| options.session_timeout = SESSION_TIMEOUT_MAX);
        self.session(client);
        self.run(Duration::from_secs(1));
        client
    }

    fn subscriber(&mut self) -> usize {
        let client = self.patient_client();
        let topic = self.open(client, Topic::KIND, NEWS);
        self.call(topic, &Subscribe {});
        self.run(Duration::from_secs(1));
        client
    }

    fn validity(&self, client: usize) -> Duration {
        self.clients[client].core.valid_until().since(self.now)
    }

    /// Publishes a message. Returns its entry number, and the number of the query that waits for its
    /// delivery.
    fn publish(&mut self, writer: usize) -> (EntryNumber, u64) {
        let topic = self.open(writer, Topic::KIND, NEWS);
        let publish = topic.body(&Publish { message: Bytes::new(), is_atomic: true });
        let index = EntryNumber::from_application(self.command(writer, publish).expect("allowed").index);
        let query = self.clients[writer].core.query(
            self.now,
            Delivered { index }.encode(),
            Consistency::Linearizable,
            None,
        );
        self.drain(CLIENTS + writer);
        (index, query.expect("a session"))
    }

    fn is_delivered(&self, writer: usize, query: u64) -> bool {
        self.clients[writer].answers.get(&query).is_some_and(Result::is_ok)
    }
}

/// Cuts a subscriber off. The writer goes on within `bound`, but only after the subscriber has stopped
/// counting on its session.
fn check_frozen(
    world: &mut World,
    writer: usize,
    watcher: usize,
    bound: Duration,
    meanwhile: fn(&mut World),
) {
    world.cut_off(watcher);
    let (began, (_, query)) = (world.now, world.publish(writer));
    meanwhile(world);
    world.until("a delivery", |world| world.is_delivered(writer, query));
    assert!(world.now <= began + bound, "a reader held up a writer for {:?}", world.now.since(began));
    assert_eq!(world.validity(watcher), Duration::ZERO, "the reader still counts on its session");
    world.heal();
    world.until("an end", |world| world.clients[watcher].core.end() == Some(SessionEnd::Expired));
}

// Threat: A reader creates a resource, or holds up writers.
#[test]
fn a5_a_reader_gets_the_timeout_of_readers() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "watcher", Right::Read, "/app");
    let watcher = world.subscriber();
    let session = world.session(watcher);
    assert_eq!(world.engine(0).table().session(session).expect("open").timeout, READER_SESSION_TIMEOUT);
    check_frozen(&mut world, permissions.client, watcher, BOUND, |_| ());
}

#[test]
fn a5_a_right_elsewhere_or_for_other_kinds_gains_a_reader_no_time() {
    for (right, prefix) in [(Right::Write, "/other"), (Right::Own, "/app")] {
        let (mut world, permissions) = World::with_rules(1, |_| ());
        world.permit(permissions, "watcher", Right::Read, "/app");
        world.permit(permissions, "watcher", right, prefix);
        let watcher = world.subscriber();
        let session = world.session(watcher);
        check_frozen(&mut world, permissions.client, watcher, BOUND, |_| ());
        assert!(world.engine(0).table().session(session).is_some(), "its locks stay for its own timeout");
    }
}

#[test]
fn a5_a_client_keeps_its_timeout_while_no_writer_waits_for_it_as_a_reader() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "watcher", Right::Write, "/app");
    world.permit(permissions, "watcher", Right::Read, "/settings");
    world.open(permissions.client, Long::KIND, "/settings/number");
    let watcher = world.subscriber();
    world.open(watcher, Long::KIND, "/settings/number");
    world.cut_off(watcher);
    let (_, query) = world.publish(permissions.client);
    world.run(BOUND * 4);
    assert!(
        !world.is_delivered(permissions.client, query) && world.validity(watcher) > Duration::from_hours(20)
    );
    world.heal();
    world.until("a delivery", |world| world.is_delivered(permissions.client, query));
    assert_eq!((world.clients[watcher].events.len(), world.clients[watcher].core.end()), (1, None));
}

#[test]
fn a5_a_session_from_before_the_rules_learns_the_timeout_of_readers() {
    let (mut world, permissions) = World::without_rules(1, |_| ());
    let watcher = world.subscriber();
    assert!(world.validity(watcher) > Duration::from_hours(20));
    let rules = [rule("operator", Right::Manage, "/"), rule("watcher", Right::Read, "/app")].concat();
    assert_eq!(world.call(permissions, &AddRules { rules }), Ok(true));
    world.run(Duration::from_secs(20));
    assert!(world.validity(watcher) > Duration::ZERO, "a reader that answers keeps its session");
    check_frozen(&mut world, permissions.client, watcher, BOUND, |_| ());
}

#[test]
fn a5_a_new_leader_bounds_a_reader_that_it_has_never_met() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "watcher", Right::Read, "/app");
    world.permit(permissions, "watcher", Right::Write, "/other");
    let watcher = world.subscriber();
    let crash = |world: &mut World| world.crash(world.leader().expect("a leader"));
    check_frozen(&mut world, permissions.client, watcher, BOUND + Duration::from_secs(2), crash);
}

#[test]
fn a5_taking_the_right_of_a_frozen_client_releases_the_writers_that_wait() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "watcher", Right::Write, "/app");
    let watcher = world.subscriber();
    world.cut_off(watcher);
    let (_, query) = world.publish(permissions.client);
    world.run(BOUND * 2);
    assert!(!world.is_delivered(permissions.client, query));
    let rules = rule("watcher", Right::Write, "/app");
    assert_eq!(world.call(permissions, &Remove { rules }), Ok(true));
    world.run(BOUND);
    assert!(world.is_delivered(permissions.client, query));
}

// Threat: A reader creates a resource, or holds up writers.
#[test]
fn a5_a_reader_gains_no_time_by_acknowledging_slowly_or_never() {
    for acknowledges in [true, false] {
        let (mut world, permissions) = World::with_rules(1, |_| ());
        world.permit(permissions, "watcher", Right::Read, "/app");
        let request = ClientRequest::Open(OpenSession { timeout_ms: u64::MAX, ..open(1) });
        let (link, heard) = world
            .exchange(Some(&certificate("watcher")), &[Frame::Hello(client(None)), Frame::Request(request)]);
        let Some(Frame::Response(ClientResponse::Opened(opened))) = heard.last() else { panic!("{heard:?}") };
        // The description of the client comes before the opening.
        let topic = Open { client: 0, instance: InstanceId(opened.session.0 + 2) };
        for (sequence, body) in [(1, opening(Topic::KIND, NEWS)), (2, topic.body(&Subscribe {}))] {
            let command = SessionEntry::Command(header(opened.session, sequence), body).encode();
            world.go_on(link, &[Frame::Request(ClientRequest::Command(command))]);
        }
        let published: Vec<_> = (0..5).map(|_| world.publish(permissions.client)).collect();
        let (_, last) = published[4];
        for (index, _) in &published[..2] {
            assert!(!world.is_delivered(permissions.client, last));
            world.run(BOUND / 2);
            let event = if acknowledges { *index } else { EntryNumber::ZERO };
            world.go_on(link, &[Frame::Request(ClientRequest::Acknowledge { event })]);
        }
        assert!(world.is_delivered(permissions.client, last), "a reader held up a writer");
    }
}
