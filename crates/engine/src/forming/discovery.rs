//! Forms a cluster from seed lists, which may be incomplete or differ between servers (U1).
//!
//! An empty server queries every server that it knows of, and learns of more servers from the responses. It
//! forms the cluster only if all of them responded that they are empty, there are enough of them, and it has
//! the lowest address.
//!
//! Two servers that don't know each other could both believe that they have the lowest address. To prevent
//! this, a server remembers each lower address that queried it, and includes those addresses in its
//! responses. When two servers query the same third one, the second learns of the first and must wait for its
//! response too.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::autopilot::{Discovery, Message, SEEDS};
use atomix_protocol::{Address, ClusterId, Incarnation, LinkId};

use super::{Forming, REPEAT, bootstrap, in_memory};
use crate::node::Node;
use crate::node::links::LinkStage;
use crate::node::membership::Membership;

/// How long a server remembers a discovery request from a server whose address is higher than its own.
const REQUESTER_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of missing servers to list in a notice.
const MAX_NAMED: usize = 8;

/// Why an empty server can't form a cluster now.
enum Obstacle<'a> {
    NoSeeds,
    InMemory(String),
    ExpectsCluster(&'a Address),
    OldSeed(ClusterId),
    DialedByMember(ClusterId),
    Missing(Vec<&'a str>),
    TooFew { found: usize, voters: usize },
    Founder(&'a Address),
}

impl Forming {
    /// Updates the addresses that the seeds currently resolve to.
    pub(crate) fn on_seeds(&mut self, node: &mut Node, mut seeds: Vec<Address>) {
        seeds.sort();
        seeds.dedup();
        seeds.truncate(SEEDS);
        if seeds != node.options.join {
            // Treat a server that disappeared from the seeds as permanently gone, and stop waiting for it.
            for gone in node.options.join.iter().filter(|seed| !seeds.contains(seed)) {
                let advertised = node.peers.targets.get(gone).and_then(|target| target.advertised.as_ref());
                self.requesters.remove(advertised.unwrap_or(gone));
            }
            node.options.join = seeds;
            node.update_targets();
            self.discover(node);
        }
    }

    /// Responds to a discovery request from the server whose advertised address is `requester`.
    pub(crate) fn on_discover(&mut self, node: &mut Node, id: LinkId, requester: Address) {
        let (Some(settings), Membership::Empty { .. }) = (&node.options.autopilot, &node.membership) else {
            return;
        };
        if in_memory::refusal(node).is_some() {
            return;
        }
        // The requester may form a cluster based on our response, so respond only if there is space to record
        // the requester.
        if self.requesters.len() >= SEEDS && !self.requesters.contains_key(&requester) {
            return;
        }
        let is_new = self.requesters.insert(requester, node.now).is_none();
        let known: BTreeSet<&Address> = node.options.join.iter().chain(self.requesters.keys()).collect();
        let discovery = Discovery {
            address: node.options.address.clone(),
            voters: settings.voters,
            expects_cluster: expects_cluster(node) || self.called_by().is_some(),
            known: known.into_iter().cloned().collect(),
        };
        node.send_autopilot(id, Message::Discovered(discovery));
        if is_new {
            self.discover(node);
        }
    }

    pub(crate) fn on_discovered(&mut self, node: &mut Node, id: LinkId, discovery: Discovery) {
        let Some(link) = node.links.link(id) else { return };
        if let (Some(address), LinkStage::Forming(hello)) = (&link.dialed, &link.stage)
            && let Some(target) = node.peers.targets.get_mut(address)
        {
            target.advertised = Some(discovery.address.clone());
            let answer = Some((hello.incarnation, discovery));
            // Servers keep repeating their responses, and reevaluating all responses is slow if there are
            // many servers. If this response is unchanged, reevaluate at most once per `REPEAT`.
            let is_new = target.discovered != answer;
            target.discovered = answer;
            if is_new || node.now.since(self.discovered_at) >= REPEAT {
                self.discover(node);
            }
        }
    }

    /// Dials every server that this one knows of, and forms a cluster if all conditions are met.
    pub(crate) fn discover(&mut self, node: &mut Node) {
        if node.options.autopilot.is_none() || !matches!(node.membership, Membership::Empty { .. }) {
            return;
        }
        self.discovered_at = node.now;
        let own = &node.options.address;
        self.requesters
            .retain(|requester, asked| requester < own || node.now.since(*asked) < REQUESTER_TIMEOUT);
        let answers = node.peers.targets.values().filter_map(|target| target.discovered.as_ref());
        let named = answers.flat_map(|(_, discovery)| &discovery.known).chain(self.requesters.keys());
        let mut all = BTreeSet::new();
        all.extend(named);
        if !all.iter().copied().eq(&node.roster.discovered) {
            node.roster.discovered = all.into_iter().cloned().collect();
            node.update_targets();
        }
        if let Ok(founders) = founders(node, self) {
            bootstrap::form(node, founders);
        }
    }
}

pub(super) fn expects_cluster(node: &Node) -> bool {
    let has_met_one = matches!(node.membership, Membership::Empty { outside_of: Some(_) });
    has_met_one || node.options.autopilot.as_ref().is_some_and(|settings| settings.expects_cluster)
}

/// Returns the initial voters if this server should form the cluster now, or else the reason why it can't
/// (U1).
fn founders<'a>(node: &'a Node, forming: &Forming) -> Result<Vec<(Address, Incarnation)>, Obstacle<'a>> {
    let own = &node.options.address;
    let Some(settings) = node.options.autopilot.as_ref().filter(|_| !node.options.join.is_empty()) else {
        return Err(Obstacle::NoSeeds);
    };
    if let Some(cluster) = forming.old_cluster.filter(|_| !expects_cluster(node)) {
        return Err(Obstacle::OldSeed(cluster));
    }
    if let Some(cluster) = forming.called_by().filter(|_| !expects_cluster(node)) {
        return Err(Obstacle::DialedByMember(cluster));
    }
    let others =
        || node.peers.targets.iter().filter(|(_, target)| !target.is_this_server && !target.has_other_name);
    let answers = || others().filter_map(|(_, target)| target.discovered.as_ref());
    let expecting = answers().find(|(_, answer)| answer.expects_cluster).map(|(_, answer)| &answer.address);
    if let Some(address) = expects_cluster(node).then_some(own).or(expecting) {
        return Err(Obstacle::ExpectsCluster(address));
    }
    if let Some(reason) = in_memory::refusal(node) {
        return Err(Obstacle::InMemory(reason));
    }
    let missing = others().filter(|(_, target)| target.discovered.is_none());
    let missing: Vec<&str> = missing.map(|(address, _)| address.as_str()).collect();
    if !missing.is_empty() {
        return Err(Obstacle::Missing(missing));
    }
    // Several addresses may lead to one data directory, which must not get two votes.
    let mut directories = BTreeMap::from([(node.identity.incarnation, own)]);
    for (incarnation, answer) in answers() {
        directories.entry(*incarnation).or_insert(&answer.address);
    }
    let servers: BTreeMap<&Address, Incarnation> = directories.into_iter().map(|(id, at)| (at, id)).collect();
    let voters = answers().map(|(_, answer)| answer.voters).fold(settings.voters, u8::max).into();
    if servers.len() < voters {
        return Err(Obstacle::TooFew { found: servers.len(), voters });
    }
    match servers.first_key_value() {
        Some((lowest, incarnation)) if *incarnation != node.identity.incarnation => {
            Err(Obstacle::Founder(lowest))
        }
        _ => Ok(servers.into_iter().take(voters).map(|(address, id)| (address.clone(), id)).collect()),
    }
}

/// Explains why this empty server isn't in a cluster yet.
pub(crate) fn why_waiting(node: &Node, forming: &Forming) -> String {
    match founders(node, forming) {
        Ok(_) => "this server is forming the cluster".into(),
        Err(Obstacle::NoSeeds) => "the seeds don't resolve to any address yet".into(),
        Err(Obstacle::InMemory(reason)) => format!("no existing cluster has responded, and {reason}"),
        Err(Obstacle::ExpectsCluster(address)) => format!(
            "{address} reports that the cluster already exists, but no member is responding at the seed \
             addresses. This server won't form a new cluster, because a new cluster wouldn't have the \
             existing data. Start the existing members, or correct the seeds. If all of their data is \
             lost, restore a backup on one server with `atomix restore`"
        ),
        Err(Obstacle::OldSeed(cluster)) => format!(
            "a seed belongs to cluster {cluster}, whose version is too old for this server to join. This \
             server won't form a new cluster, which wouldn't have the existing data. Upgrade that cluster. \
             If it is unrelated, correct the seeds and restart every waiting server"
        ),
        Err(Obstacle::DialedByMember(cluster)) => format!(
            "a member of cluster {cluster} contacted this server, so this server won't form a new \
             cluster, which wouldn't have the existing data. Add a member of that cluster to the seeds. \
             If that cluster is unrelated, give each cluster its own `cluster-name` and restart this \
             server"
        ),
        Err(Obstacle::Missing(missing)) => {
            let is_seed = |address: &&str| node.options.join.iter().any(|seed| seed.as_str() == *address);
            let remedy = if missing.iter().all(is_seed) {
                "remove that server from every seed list"
            } else {
                "remove that server from every seed list, and then restart all waiting servers in any \
                 order. Until then, they will keep waiting for the missing server, because it may have \
                 formed a cluster"
            };
            let (shown, others) = missing.split_at(missing.len().min(MAX_NAMED));
            let others =
                if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            format!(
                "a new cluster can't form until every known server responds, because any of them may have \
                 data: missing {}{others}. If a missing server is running, check the network and the \
                 certificates. If it is permanently gone, {remedy}",
                shown.join(", ")
            )
        }
        Err(Obstacle::TooFew { found, voters }) => {
            format!("a new cluster needs {voters} servers, but only {found} have started")
        }
        Err(Obstacle::Founder(address)) => {
            format!("all known servers are empty, and {address} is forming the cluster")
        }
    }
}
