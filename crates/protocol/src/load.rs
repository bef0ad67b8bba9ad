//! Request rates by client and by resource, which show operators where a server's load comes from.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::overview::ClientInfo;

/// A client that sends many requests, along with its request rate.
///
/// The rate covers all of the client's sessions, including those that have ended. Processes count as the same
/// client if they have the same name, address, program, reported host and label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BusyClient {
    /// Information about the client, taken from one of its sessions.
    pub client: ClientInfo,
    /// The client's commands and queries per second, estimated from a sample of the last 5 to 10 seconds.
    pub requests_per_second: u64,
}

/// A resource that receives many requests, along with its request rate from all clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BusyResource {
    /// The path of the resource.
    pub path: String,
    /// The resource's commands and queries per second, estimated in the same way as for a [`BusyClient`].
    pub requests_per_second: u64,
}

/// The clients and resources with the highest request rates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The busiest clients, in descending order of their request rates.
    pub clients: Vec<BusyClient>,
    /// The busiest resources, in descending order of their request rates.
    pub resources: Vec<BusyResource>,
}

/// The values that identify a client across its sessions: its name, address, program, reported host and
/// label.
pub type ClientKey = [String; 5];

/// Returns the key under which a client's requests are counted.
#[must_use]
pub fn key_of(client: &ClientInfo) -> ClientKey {
    let reported = client.reported.as_ref();
    [
        client.name.as_ref(),
        client.address.as_ref(),
        reported.map(|it| &it.program),
        reported.map(|it| &it.host),
        reported.map(|it| &it.label),
    ]
    .map(|text| text.cloned().unwrap_or_default())
}

impl Load {
    /// Adds to a client's request rate, keeping the list sorted.
    pub fn add_client(&mut self, client: &ClientInfo, requests_per_second: u64) {
        let key = key_of(client);
        match self.clients.iter_mut().find(|busy| key_of(&busy.client) == key) {
            Some(busy) => busy.requests_per_second += requests_per_second,
            None => self.clients.push(BusyClient { client: client.clone(), requests_per_second }),
        }
        self.clients.sort_by_key(|busy| core::cmp::Reverse(busy.requests_per_second));
    }

    /// Adds to a resource's request rate, keeping the list sorted.
    pub fn add_resource(&mut self, path: &str, requests_per_second: u64) {
        match self.resources.iter_mut().find(|busy| busy.path == path) {
            Some(busy) => busy.requests_per_second += requests_per_second,
            None => self.resources.push(BusyResource { path: path.into(), requests_per_second }),
        }
        self.resources.sort_by_key(|busy| core::cmp::Reverse(busy.requests_per_second));
    }
}
