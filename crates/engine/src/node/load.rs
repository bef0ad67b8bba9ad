//! Finds the busiest clients and resources by sampling requests.
//!
//! Sampling restarts every second, which is called a *round*. A round starts by sampling every request, and
//! then samples fewer and fewer of them. A quiet server therefore gets exact counts, while a busy one does
//! only a few hundred lookups per second. This also limits the size of the tables.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::client::ClientRequest;
use atomix_protocol::load::{ClientKey, Load, key_of};
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{LinkId, LocalTime, SessionId};
use bytes::Bytes;

use super::Node;
use super::traffic::Traffic;

const ROUND: Duration = Duration::from_secs(1);
/// Each time a round has taken this many samples, the number of requests between samples roughly doubles.
const SAMPLES_PER_DISTANCE: u32 = 16;
/// The maximum number of clients in a report, and also the maximum number of resources.
const MAX_REPORTED: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Sampler {
    round_end: LocalTime,
    /// The number of samples taken in this round.
    samples: u32,
    /// The number of requests since the last sample.
    requests: u64,
    /// The number of requests from one sample to the next.
    distance: u64,
    clients: BTreeMap<ClientKey, (ClientInfo, Traffic)>,
    resources: BTreeMap<String, Traffic>,
}

impl Sampler {
    /// Counts a request. If the request is chosen as a sample, returns how many requests it represents.
    #[inline]
    fn count(&mut self, now: LocalTime) -> Option<u64> {
        self.requests += 1;
        (self.requests >= self.distance || now >= self.round_end).then(|| self.take_sample(now))
    }

    fn take_sample(&mut self, now: LocalTime) -> u64 {
        if now >= self.round_end {
            // Discard the unsampled requests of the previous round, because they may be old and may have come
            // from other clients.
            (self.round_end, self.samples, self.requests) = (now + ROUND, 0, 1);
            self.clients.retain(|_, (_, traffic)| traffic.rate(now) > 0.0);
            self.resources.retain(|_, traffic| traffic.rate(now) > 0.0);
        }
        self.samples += 1;
        // Keep the distance odd. If two requests alternate, an even distance would only ever sample one of
        // them.
        self.distance = (2 << (self.samples / SAMPLES_PER_DISTANCE)) - 1;
        core::mem::take(&mut self.requests)
    }

    fn add(&mut self, now: LocalTime, requests: u64, client: ClientInfo, path: Option<String>) {
        let (latest, traffic) = self.clients.entry(key_of(&client)).or_default();
        *latest = client;
        traffic.count(now, requests);
        if let Some(path) = path {
            self.resources.entry(path).or_default().count(now, requests);
        }
    }

    pub(crate) fn report(&self, now: LocalTime) -> Load {
        let mut load = Load::default();
        for (client, rate) in busiest(self.clients.values().map(|(client, traffic)| (client, traffic)), now) {
            load.add_client(client, rate);
        }
        for (path, rate) in busiest(self.resources.iter(), now) {
            load.add_resource(path, rate);
        }
        load
    }
}

fn busiest<'a, T>(all: impl Iterator<Item = (T, &'a Traffic)>, now: LocalTime) -> Vec<(T, u64)> {
    let rates = all.map(|(subject, traffic)| (subject, traffic.rate(now).round() as u64));
    let mut rates = Vec::from_iter(rates.filter(|(_, rate)| *rate > 0));
    rates.sort_by_key(|(_, rate)| Reverse(*rate));
    rates.truncate(MAX_REPORTED);
    rates
}

impl Node {
    /// Counts a command or query, and samples its frame if it is chosen.
    #[inline]
    pub(crate) fn count_request(&mut self, link: LinkId, session: Option<SessionId>, frame: &Bytes) {
        if let Some(requests) = self.sampler.count(self.now) {
            self.sample(link, session, frame, requests);
        }
    }

    #[cold]
    fn sample(&mut self, link: LinkId, session: Option<SessionId>, frame: &Bytes, requests: u64) {
        let Some((session, mut client)) = session.zip(self.client_at(link)) else { return };
        client.session = session;
        let path = self
            .has_state()
            .zip(body_of(frame))
            .and_then(|(state, body)| self.machine.get(state).path_of(session, &body));
        // The path in a request to open a resource hasn't been validated yet, so it can have any length.
        let path = path.filter(|path| path.len() <= atomix_protocol::limits::PATH_BYTES);
        self.sampler.add(self.now, requests, client, path);
    }
}

fn body_of(frame: &Bytes) -> Option<Bytes> {
    match ClientRequest::decode(frame.clone()).ok()? {
        ClientRequest::Query(_, body) => Some(body),
        ClientRequest::Command(payload) => match SessionEntry::decode(&payload).ok()? {
            SessionEntry::Command(_, body) => Some(body),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_stays_small_and_estimates_the_rates() {
        for rate in [10, 1_000, 100_000] {
            let (mut sampler, mut samples) = (Sampler::default(), 0);
            for request in 0..9 * rate {
                let now = LocalTime::from_millis(request * 1_000 / rate);
                let Some(requests) = sampler.count(now) else { continue };
                let mut client = ClientInfo::default();
                client.session = SessionId(request);
                sampler.add(now, requests, client, Some(format!("/{}", request % 2)));
                samples += 1;
            }
            assert!(samples <= 9 * 200, "{samples} samples at {rate}");
            let Load { clients, resources } = sampler.report(LocalTime::from_millis(9_000));
            let is_near = |estimate: u64, rate: u64| estimate.abs_diff(rate) <= rate / 10;
            assert!(clients.len() == 1 && is_near(clients[0].requests_per_second, rate), "{clients:?}");
            assert_eq!(resources.len(), 2);
            assert!(resources.iter().all(|it| is_near(it.requests_per_second, rate / 2)), "{resources:?}");
            sampler.count(LocalTime::from_millis(30_000));
            assert!(sampler.clients.is_empty() && sampler.resources.is_empty());
        }
    }
}
