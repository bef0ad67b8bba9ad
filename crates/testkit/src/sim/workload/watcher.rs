//! A simulated user that watches the shared map.
//!
//! Its events pass through the same type of stream that real handles use. Some watchers read too slowly on
//! purpose, so that their streams lag.

use atomix_protocol::Sequence;
use atomix_resource::stream::{EventStream, Feed, StreamEnd, stream};

use crate::sim::checks::{Check, Invariant};
use crate::sim::faults::Class;
use crate::sim::run::coverage::{Coverage, Situation};
use crate::sim::run::random::{Component, Random};

/// Capacity of a slow user's stream.
const SMALL: usize = 4;
/// Capacity of all other streams.
const LARGE: usize = 1_024;

/// The watching user of one client.
pub(crate) struct Watcher {
    pub(crate) random: Random,
    slow: bool,
    /// Registered and requested watches.
    pub(crate) watches: Vec<Sequence>,
    feed: Feed<u64>,
    stream: EventStream<u64>,
    /// Numbers of events that went into the stream and out of it.
    fed: u64,
    taken: u64,
}

impl Watcher {
    pub(crate) fn new(seed: u64, client: usize, slow: bool) -> Self {
        let (feed, stream) = stream(if slow { SMALL } else { LARGE });
        let random = Random::stream(seed, Component::Watcher, client as u64);
        Watcher { random, slow, watches: Vec::new(), feed, stream, fed: 0, taken: 0 }
    }

    /// The session, the process or the map has ended.
    pub(crate) fn forget(&mut self) {
        self.watches.clear();
        self.begin();
    }

    fn begin(&mut self) {
        (self.feed, self.stream) = stream(if self.slow { SMALL } else { LARGE });
        self.fed = 0;
        self.taken = 0;
    }

    /// Adds an event to the stream.
    pub(crate) fn told(&mut self) {
        self.feed.push(self.fed);
        self.fed += 1;
    }

    /// Takes events from the stream. No event is missing before the stream reports that it has lagged.
    pub(crate) fn take(&mut self, coverage: &mut Coverage) -> Check {
        let most = if self.slow { self.random.below(3) } else { u64::MAX };
        for _ in 0..most {
            match self.stream.try_next() {
                Ok(Some(event)) if event == self.taken => self.taken += 1,
                Ok(None) if self.taken == self.fed => break,
                Err(StreamEnd::Lagged) if self.taken < self.fed => {
                    coverage.count(Situation::StreamLagged, 1);
                    coverage.fault(Class::SlowConsumer);
                    self.begin();
                }
                other => {
                    return fail!(
                        Invariant::EventDelivery,
                        "a stream gave {other:?} after {} of {}",
                        self.taken,
                        self.fed
                    );
                }
            }
        }
        Ok(())
    }
}
