//! The addresses from which one caller's requests come.
//!
//! Usually all of them share the caller's client, whose session shows the gateway's address. An address that is busy,
//! or that manages the cluster, gets a client of its own. That one reports the address, so operators see it in the
//! list of sessions and in the audit log.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use atomix::guests::OnDemand;
use axum::http::HeaderMap;
use parking_lot::Mutex;

use super::Client;

/// Requests between two sweeps from which on an address is busy.
const BUSY: u32 = 50;
/// Maximum number of addresses of one caller with a client of their own.
const OWN_CLIENTS: usize = 8;
/// Maximum number of addresses of one caller whose requests are counted between two sweeps.
const MAX_COUNTED_ADDRESSES: usize = 4_096;
/// Number of sweeps after which an address that is no longer busy returns to the shared client.
const QUIET_SWEEPS: u32 = 30;

/// Where a request has come from. The proxy's word is not verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Source {
    peer: IpAddr,
    forwarded_for: Option<IpAddr>,
}

impl Source {
    pub(crate) fn of(peer: SocketAddr, headers: &HeaderMap) -> Self {
        // The nearest proxy has added the last address.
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
    /// Requests since the last sweep.
    requests: HashMap<Source, u32>,
    /// Each with the number of sweeps since it was last needed.
    clients: HashMap<Source, (OwnClient, u32)>,
}

impl Sources {
    /// Counts a request. Returns `true` once between two sweeps if its address is busy.
    pub(super) fn count(&self, source: Source) -> bool {
        let requests = &mut self.0.lock().requests;
        if requests.len() >= MAX_COUNTED_ADDRESSES && !requests.contains_key(&source) {
            return false;
        }
        let count = requests.entry(source).or_default();
        *count += 1;
        *count == BUSY
    }

    /// Returns the client of an address, if it has one that is connected.
    pub(super) fn present(&self, source: Source) -> Option<Arc<Client>> {
        self.0.lock().clients.get(&source)?.0.present()
    }

    /// Returns the place for the client of an address. `None` if too many others have one.
    pub(super) fn reserve(&self, source: Source) -> Option<OwnClient> {
        let clients = &mut self.0.lock().clients;
        if clients.len() >= OWN_CLIENTS && !clients.contains_key(&source) {
            return None;
        }
        let (client, quiet) = clients.entry(source).or_insert_with(|| (new_client(), 0));
        *quiet = 0;
        Some(client.clone())
    }

    /// Begins a new count, and returns the clients that stay.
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
