//! Finds the busiest clients and resources from a sample of the requests.
//!
//! In each second, the sample begins with every request, and then takes ever fewer. So a quiet server counts
//! exactly, and a busy one spends only a few hundred look-ups a second, which also bounds the tables.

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
/// Number of samples in a round after which the distance between two samples doubles.
const SAMPLES_PER_DISTANCE: u32 = 16;
/// Maximum number of clients, and of resources, in a report.
const MAX_REPORTED: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Sampler {
    round_end: LocalTime,
    /// Samples in this round.
    samples: u32,
    /// Requests since the last sample.
    requests: u64,
    /// Number of requests that the next sample stands for.
    distance: u64,
    clients: BTreeMap<ClientKey, (ClientInfo, Traffic)>,
    resources: BTreeMap<String, Traffic>,
}

impl Sampler {
    /// Counts a request. If it belongs to the sample, returns how many requests it stands for.
    #[inline]
    fn count(&mut self, now: LocalTime) -> Option<u64> {
        self.requests += 1;
        (self.requests >= self.distance || now >= self.round_end).then(|| self.take_sample(now))
    }

    fn take_sample(&mut self, now: LocalTime) -> u64 {
        if now >= self.round_end {
            // The rest of the last round may be old, and of other clients.
            (self.round_end, self.samples, self.requests) = (now + ROUND, 0, 1);
            self.clients.retain(|_, (_, traffic)| traffic.rate(now) > 0.0);
            self.resources.retain(|_, traffic| traffic.rate(now) > 0.0);
        }
        self.samples += 1;
        // An even distance would see only one of two requests that alternate.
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
    /// Counts the frame of a command or a query.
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
        let body = body_of(frame).filter(|_| !self.is_lent());
        let path = body.and_then(|body| self.machine.path_of(session, &body));
        // The path of an opening is not checked yet, and may have any length.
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
