//! Prevents a client from following a discovered address into a different cluster (U8).
//!
//! A renamed clone has the same cluster ID as the original, and its configuration still lists the original's
//! addresses, so the ID alone can't tell them apart. The client therefore asks each server for its cluster
//! name. It rejects a discovered address if the name there differs from that of its most recent *informant*,
//! which is a server that the client accepted and may have learned addresses from.

use std::collections::VecDeque;
use std::sync::Arc;

use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::{Address, ClusterId, Incarnation, limits};
use atomix_transport::{Connection, Transport, TransportError};
use parking_lot::Mutex;

use crate::connector::Connector;
use crate::name_request;

/// Wraps a transport so that it rejects a server whose cluster name differs from that of the most recently
/// accepted server. The servers at the `given` addresses may have any cluster name.
pub(crate) fn with_same_name(inner: Arc<dyn Transport>, given: Vec<Address>) -> Arc<dyn Transport> {
    let informants = Arc::new(Mutex::new(Informants { given, accepted: VecDeque::new() }));
    WithSameName { inner, informants }.into_transport()
}

/// A server that the client accepted. The client may have learned other servers' addresses from it.
struct Informant {
    address: Address,
    directory: Incarnation,
    cluster: ClusterId,
    name: Option<String>,
}

struct Informants {
    given: Vec<Address>,
    /// The accepted servers, newest first, with at most one entry for each combination of address and cluster
    /// ID.
    accepted: VecDeque<Informant>,
}

impl Informants {
    /// Checks the cluster name of the server at `address`. Adds the server to `accepted` if it passes the
    /// check, and otherwise returns the reason for rejecting it.
    ///
    /// `directory` is the ID of the server's data directory, or `None` if the server rejected our handshake.
    fn check(
        &mut self,
        address: Address,
        plate: Nameplate,
        directory: Option<Incarnation>,
    ) -> Result<(), String> {
        let Nameplate { name, cluster: Some(cluster), .. } = plate else { return Ok(()) };
        // Compare names only between servers with the same cluster ID. The handshake already distinguishes
        // clusters with different IDs.
        let latest = self.accepted.iter().find(|informant| informant.cluster == cluster);
        // If we already accepted this data directory at this address, the server can't be a clone. A
        // different name then means that the cluster was renamed.
        let is_known = |known: &Informant| known.address == address && Some(known.directory) == directory;
        // Accept the server if either name is missing. That is normal during a rolling restart that adds or
        // removes the cluster's name.
        if let Some((ours, theirs)) = latest.and_then(|latest| latest.name.as_ref()).zip(name.as_ref())
            && ours != theirs
            && !self.given.contains(&address)
            && !self.accepted.iter().any(is_known)
        {
            return Err(format!(
                "its cluster is named `{theirs}`, but this client was sent to the cluster `{ours}`"
            ));
        }
        if let Some(directory) = directory {
            self.accepted.retain(|informant| informant.address != address || informant.cluster != cluster);
            self.accepted.truncate(limits::MEMBERS);
            self.accepted.push_front(Informant { address, directory, cluster, name });
        }
        Ok(())
    }
}

struct WithSameName {
    inner: Arc<dyn Transport>,
    informants: Arc<Mutex<Informants>>,
}

impl Connector for WithSameName {
    fn inner(&self) -> &Arc<dyn Transport> {
        &self.inner
    }

    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let informants = self.informants.clone();
        let dialed = Address::new(address);
        let check = move |plate, directory| informants.lock().check(dialed, plate, directory);
        name_request::connect(&*self.inner, address, check).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step has an address, the directory and the name there, and whether the client accepts that server. The
    /// client was given the address `given`. A directory above 9 belongs to another cluster id.
    #[track_caller]
    fn check(steps: &[(&str, u128, &str, bool)]) {
        let mut informants = Informants { given: vec!["given".into()], accepted: VecDeque::new() };
        for step @ &(address, directory, name, is_accepted) in steps {
            let name = (!name.is_empty()).then(|| name.into());
            let plate = Nameplate { name, cluster: Some(ClusterId(directory / 10)), ..Nameplate::default() };
            let verdict = informants.check(address.into(), plate, Some(Incarnation(directory)));
            assert_eq!(verdict.is_ok(), is_accepted, "{step:?}: {verdict:?}");
        }
    }

    #[test]
    fn u8_a_learned_address_needs_the_name_of_its_informant() {
        let clone = ("given", 1, "drill", true);
        check(&[clone, ("a", 1, "shop", false), ("a", 1, "shop", false), ("b", 2, "drill", true)]);
        check(&[clone, ("b", 2, "drill", true), ("b", 3, "shop", false)]);
        check(&[clone, ("given", 11, "", true), ("a", 1, "shop", false)]);
    }

    #[test]
    fn u8_a_client_follows_its_cluster_to_a_new_name() {
        check(&[("given", 1, "", true), ("a", 2, "new", true), ("b", 3, "", true)]);
        let (given, leader) = (("given", 1, "old", true), ("a", 2, "old", true));
        check(&[given, leader, ("b", 3, "", true), ("c", 4, "new", true)]);
        check(&[given, leader, ("b", 3, "new", false), ("a", 2, "new", true), ("b", 3, "new", true)]);
        check(&[given, leader, ("given", 4, "new", true), ("b", 3, "new", true)]);
    }
}
