//! Tracks the addresses that one caller's requests come from.
//!
//! Requests normally use the caller's shared client, whose session shows the gateway's address. An address
//! gets a dedicated client if it is busy or performs an audited operation. That client reports the address,
//! so operators can see it in the session list and the audit log.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use atomix::guests::OnDemand;
use axum::http::HeaderMap;
use parking_lot::Mutex;

use super::Client;

/// An address that sends this many requests between two cleanup sweeps counts as busy, and can get a
/// dedicated client.
const BUSY: u32 = 50;
/// The maximum number of dedicated clients per caller.
const OWN_CLIENTS: usize = 8;
/// The maximum number of addresses per caller whose requests are counted between two sweeps.
const MAX_COUNTED_ADDRESSES: usize = 4_096;
/// An address's dedicated client is dropped after this many cleanup sweeps in which the address was neither
/// busy nor performed an audited operation.
const QUIET_SWEEPS: u32 = 30;

/// Where a request came from. The address from `X-Forwarded-For` isn't verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Source {
    peer: IpAddr,
    forwarded_for: Option<IpAddr>,
}

impl Source {
    pub(crate) fn of(peer: SocketAddr, headers: &HeaderMap) -> Self {
        // Use the last address, which is the one that the nearest proxy added.
        let header = headers.get_all("x-forwarded-for").iter().next_back();
        let last = header.and_then(|list| list.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
        Source { peer: peer.ip().to_canonical(), forwarded_for: last }
    }

    pub(super) fn describe(self) -> String {
        let Source { peer, forwarded_for } = self;
        forwarded_for.map_or_else(|| peer.to_string(), |origin| format!("{origin} via {peer}"))
    }
}

pub(super) type OwnClient = Arc<OnDemand<Client>>;

#[derive(Default)]
pub(super) struct Sources(Mutex<Tables>);

#[derive(Default)]
struct Tables {
    /// The number of requests from each address since the last sweep.
    requests: HashMap<Source, u32>,
    /// Each address's dedicated client, and the number of cleanup sweeps since `reserve` was last called for
    /// that address.
    clients: HashMap<Source, (OwnClient, u32)>,
}

impl Sources {
    /// Counts a request from `source`. Returns `true` if this request brings the address's count since the
    /// last cleanup sweep to exactly `BUSY`.
    pub(super) fn count(&self, source: Source) -> bool {
        let requests = &mut self.0.lock().requests;
        if requests.len() >= MAX_COUNTED_ADDRESSES && !requests.contains_key(&source) {
            return false;
        }
        let count = requests.entry(source).or_default();
        *count += 1;
        *count == BUSY
    }

    /// Returns the dedicated client of an address, if it has one whose session hasn't ended.
    pub(super) fn present(&self, source: Source) -> Option<Arc<Client>> {
        self.0.lock().clients.get(&source)?.0.present()
    }

    /// Returns the slot for an address's dedicated client, or `None` if other addresses use all the slots.
    pub(super) fn reserve(&self, source: Source) -> Option<OwnClient> {
        let clients = &mut self.0.lock().clients;
        if clients.len() >= OWN_CLIENTS && !clients.contains_key(&source) {
            return None;
        }
        let (client, quiet) = clients.entry(source).or_insert_with(|| (new_client(), 0));
        *quiet = 0;
        Some(client.clone())
    }

    /// Resets the request counts, drops the clients that are no longer needed, and returns the remaining
    /// ones.
    pub(super) fn sweep(&self) -> Vec<OwnClient> {
        let Tables { requests, clients } = &mut *self.0.lock();
        requests.clear();
        clients.retain(|_, (_, quiet)| {
            *quiet += 1;
            *quiet <= QUIET_SWEEPS
        });
        clients.values().map(|(client, _)| client.clone()).collect()
    }
}

pub(super) fn new_client() -> OwnClient {
    Arc::new(OnDemand::new(Client::has_ended))
}
