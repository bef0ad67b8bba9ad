//! A test server that hosts one shards resource, under either the current rules or those of 0.1.5.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use atomix_resource::{Caller, Feature, Registry, SharedState};
pub(super) use test_histories::encode;

use crate::shards::{Layout, Shards};

pub(super) const SHARDS: usize = 7;
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rules {
    V0_1_5,
    Current,
}

impl Rules {
    fn registry(self) -> Registry {
        let registry = Registry::new().with::<Shards>();
        match self {
            Rules::V0_1_5 => registry.as_of(Feature::EvenShares.name(), 0),
            Rules::Current => registry,
        }
    }
}

#[derive(Clone)]
pub(super) struct Server(test_histories::Server);

impl Server {
    pub(super) fn new(rules: Rules) -> Self {
        let mut server = Server(test_histories::Server::new(rules.registry()));
        // Keep the resource open even while it has no members.
        server.connect();
        server
    }

    /// Turns the current rules on, as the end of a rolling upgrade does.
    pub(super) fn upgrade(&mut self) {
        self.0.upgrade(&Rules::Current.registry());
    }

    pub(super) fn shards(&self) -> SharedState<Shards> {
        self.0.shared_state()
    }

    /// Opens a session and the shards. Returns the caller of the session's last command.
    pub(super) fn connect(&mut self) -> Caller {
        self.0.connect::<Shards>(&Some(Layout::from(SHARDS as u32)), SESSION_TIMEOUT)
    }
}

impl Deref for Server {
    type Target = test_histories::Server;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
