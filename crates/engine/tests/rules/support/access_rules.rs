//! Helpers for a `World` whose servers run real resources and enforce ACL rules.

use std::time::Duration;

use atomix_collections::queue::Queue;
use atomix_coordination::barrier::Barrier;
use atomix_coordination::latch::Latch;
use atomix_coordination::semaphore::Semaphore;
use atomix_engine::{Input, Options, Origin};
use atomix_messaging::topic::Topic;
use atomix_protocol::access::{AccessToken, Denial, Right};
use atomix_protocol::client::Consistency;
use atomix_protocol::codec::{self, Frame};
use atomix_protocol::envelope::{self, Envelope, OpenReply, OpenResource, OperationStatus, Sharing};
use atomix_protocol::{GroupId, InstanceId, LinkId};
use atomix_resource::permissions::op::{Add, AddToken, hash};
use atomix_resource::permissions::{PATH, Permissions, Rule};
use atomix_resource::{Operation, Registry, Resource};
use atomix_session::{NotDone, SessionError};
use atomix_variables::long::Long;
use bytes::Bytes;

use crate::support::world::{CLIENTS, Ending, World};

pub(crate) const FORBIDDEN: Ending = Err(SessionError::NotDone(NotDone::Forbidden));

/// A resource that a client has open.
#[derive(Clone, Copy)]
pub(crate) struct Open {
    pub(crate) client: usize,
    pub(crate) instance: InstanceId,
}

impl Open {
    pub(crate) fn body<O: Operation>(self, operation: &O) -> Bytes {
        let header = envelope::Operation { instance: self.instance, number: O::NUMBER };
        Envelope::encode_operation(&header, operation).expect("it encodes")
    }
}

pub(crate) fn opening(kind: &str, path: &str) -> Bytes {
    let path = path.into();
    let kind = kind.into();
    Envelope::Open(OpenResource { path, kind, configuration: Bytes::new(), sharing: Sharing::Shared })
        .encode()
}

pub(crate) fn rule(client: &str, right: Right, prefix: &str) -> Vec<Rule> {
    vec![Rule { client: client.into(), prefix: prefix.into(), right }]
}

pub(crate) fn certificate(client: &str) -> String {
    format!("atomix://test/client/{client}")
}

impl World {
    /// Starts three servers. Returns the permissions, which the client `operator` has open. There are no
    /// rules yet.
    pub(crate) fn without_rules(seed: u64, options: fn(&mut Options)) -> (World, Open) {
        let mut world = World::new(3).seeded(seed);
        world.options = options;
        world.start_guarded()
    }

    /// The same for the servers of this world.
    pub(crate) fn start_guarded(self) -> (World, Open) {
        let mut world = self;
        world.machine = Some(|| {
            let registry =
                Registry::new().with::<Permissions>().with::<Long>().with::<Topic>().with::<Queue>();
            registry.with::<Semaphore>().with::<Barrier>().with::<Latch>().into()
        });
        world.start_all();
        let operator = world.named("operator");
        world.until("levels", |world| world.engine(0).table().levels().of(Permissions::KIND) > 0);
        let permissions = world.open(operator, Permissions::KIND, PATH);
        (world, permissions)
    }

    /// The same with one rule: the operator may do everything.
    pub(crate) fn with_rules(seed: u64, options: fn(&mut Options)) -> (World, Open) {
        let (mut world, permissions) = World::without_rules(seed, options);
        world.permit(permissions, "operator", Right::Manage, "/");
        (world, permissions)
    }

    pub(crate) fn permit(&mut self, permissions: Open, client: &str, right: Right, prefix: &str) {
        assert_eq!(self.call(permissions, &Add { rules: rule(client, right, prefix) }), Ok(true));
    }

    /// Starts a client with a certificate.
    pub(crate) fn named(&mut self, name: &str) -> usize {
        self.certificates.insert(CLIENTS + self.clients.len(), certificate(name));
        self.client(None)
    }

    /// Adds a token, which the next client shows. Returns its id.
    pub(crate) fn add_token(&mut self, permissions: Open, client: &str) -> u64 {
        let token = AccessToken::new(&self.draw().to_string());
        let added = self.call(permissions, &AddToken { client: client.into(), hash: hash(&token) });
        self.tokens.insert(CLIENTS + self.clients.len(), token);
        added.expect("a token")
    }

    /// Submits a command, and returns its sequence.
    pub(crate) fn begin(&mut self, client: usize, body: Bytes) -> u64 {
        let sequence = self.clients[client].core.submit(self.now, body, None).expect("a session");
        self.drain(CLIENTS + client);
        sequence.0
    }

    pub(crate) fn ending(&mut self, client: usize, sequence: u64) -> Ending {
        self.until("a reply", |world| world.clients[client].endings.contains_key(&sequence));
        self.clients[client].endings[&sequence].clone()
    }

    pub(crate) fn command(&mut self, client: usize, body: Bytes) -> Ending {
        let sequence = self.begin(client, body);
        self.ending(client, sequence)
    }

    pub(crate) fn query(&mut self, client: usize, body: Bytes, consistency: Consistency) -> Ending {
        let number = self.clients[client].core.query(self.now, body, consistency, None).expect("a session");
        self.drain(CLIENTS + client);
        self.until("an answer", |world| world.clients[client].answers.contains_key(&number));
        self.clients[client].answers[&number].clone()
    }

    pub(crate) fn call<O: Operation>(&mut self, open: Open, operation: &O) -> O::Reply {
        let reply = self.command(open.client, open.body(operation)).expect("allowed").body;
        codec::from_bytes::<(OperationStatus, O::Reply)>(&reply).expect("a reply").1
    }

    pub(crate) fn open(&mut self, client: usize, kind: &str, path: &str) -> Open {
        match codec::from_bytes(&self.command(client, opening(kind, path)).expect("allowed").body) {
            Ok(OpenReply::Opened { instance, .. }) => Open { client, instance },
            other => panic!("{other:?}"),
        }
    }

    /// Waits until a client gives up, and returns the reason.
    pub(crate) fn denial(&mut self, client: usize) -> Option<Denial> {
        self.until("an end", |world| world.clients[client].core.end().is_some());
        self.clients[client].core.denial()
    }

    /// Connects to the leader and sends frames. Returns the link, and the frames that come back.
    pub(crate) fn exchange(&mut self, peer: Option<&str>, frames: &[Frame]) -> (LinkId, Vec<Frame>) {
        let leader = self.leader().expect("a leader");
        let link = self.servers[leader].engine.as_mut().expect("it runs").accept();
        self.step(leader, Input::Accepted(link));
        self.step(leader, Input::Identified(link, Origin::new(peer, "other-host:1")));
        (link, self.go_on(link, frames))
    }

    /// Sends further frames on such a link.
    pub(crate) fn go_on(&mut self, link: LinkId, frames: &[Frame]) -> Vec<Frame> {
        let leader = self.leader().expect("a leader");
        for frame in frames {
            self.step(leader, Input::Frames(link, vec![frame.encode(GroupId::DEFAULT)]));
        }
        self.run(Duration::from_millis(10));
        let heard = self.heard.extract_if(.., |(server, to, _)| (*server, *to) == (leader, link));
        heard.map(|(.., bytes)| Frame::decode(&bytes).expect("a frame")).collect()
    }

    /// Returns a named counter of the leader.
    pub(crate) fn counter(&self, name: &str) -> u64 {
        let counters = self.engine(self.leader().expect("a leader")).named_counters();
        counters.into_iter().find(|(found, _)| found == name).expect("such a counter").1
    }
}
