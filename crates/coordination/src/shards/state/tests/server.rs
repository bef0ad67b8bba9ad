//! A test server that hosts one shards resource, under either the current rules or those of an older version.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use atomix_resource::{Caller, Feature, Registry, SharedState};
pub(super) use test_histories::encode;

use crate::shards::{Layout, Shards};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rules {
    V0_1_5,
    V0_1_6,
    Current,
}

impl Rules {
    fn registry(self) -> Registry {
        let lacking: &[Feature] = match self {
            Rules::V0_1_5 => &[Feature::EvenShares, Feature::ShardBounds],
            Rules::V0_1_6 => &[Feature::ShardBounds],
            Rules::Current => &[],
        };
        let registry = Registry::new().with::<Shards>();
        lacking.iter().fold(registry, |registry, feature| registry.as_of(feature.name(), 0))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) shards: usize,
    /// The session timeout of the processes that join next.
    pub(super) timeout: Duration,
    pub(super) grace: Duration,
}

impl Settings {
    /// The defaults of the product, with few shards.
    pub(super) const SMALL: Settings =
        Settings { shards: 7, timeout: Duration::from_secs(5), grace: Duration::from_secs(10) };
}

#[derive(Clone)]
pub(super) struct Server(test_histories::Server);

impl Server {
    pub(super) fn new(rules: Rules, settings: Settings) -> Self {
        let mut server = Server(test_histories::Server::new(rules.registry()));
        // Keep the resource open even while it has no members.
        server.connect(settings);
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
    pub(super) fn connect(&mut self, settings: Settings) -> Caller {
        self.0.connect::<Shards>(&Some(Layout::from(settings.shards as u32)), settings.timeout)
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
