//! Detects seeds that lead to other clusters (U7).
//!
//! A server regularly requests the nameplate of each seed that isn't known to be in its own cluster. It sends
//! no handshake, so a clone of the cluster can neither accept nor reject it. The responses affect only this
//! server's status, except that a stopping last voter also uses them to find a successor.
//!
//! A server is *outnumbered* if most of its seeds lead to one other cluster.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::codec::Frame;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::status::Status;
use atomix_protocol::{Address, ClusterId, LinkId, LocalTime};
use bytes::Bytes;

use super::naming;
use crate::forming::successors;
use crate::node::Node;
use crate::node::links::LinkStage;
use crate::node::membership::Membership;
use crate::output::{Notice, Output};

/// The interval between survey rounds.
const ROUND: Duration = Duration::from_secs(1);
/// The interval between requests to a seed that didn't report another cluster. If a seed did report one, its
/// response remains valid for this long.
const PAUSE: Duration = Duration::from_secs(4);
/// How long a server remains ready after it finds that most of its seeds lead to another cluster. This gives
/// it time to learn whether the other cluster has the same problem.
const GRACE: Duration = Duration::from_secs(3);
/// The maximum number of clusters to list in a notice.
const MAX_NAMED: usize = 3;

/// What this server has learned by asking its seeds which cluster they belong to.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) next_round: Option<LocalTime>,
    /// For each seed, the connection of the last request and the earliest time for the next one.
    questions: BTreeMap<Address, (LinkId, LocalTime)>,
    /// The seeds that haven't responded to their last request.
    unanswered: BTreeSet<Address>,
    /// The seeds that belong to other clusters, each with its response and the time when that response
    /// arrived.
    foreign: BTreeMap<Address, (Nameplate, LocalTime)>,
    /// The other cluster that most of the seeds lead to, and the time when this was first detected.
    outnumbered: Option<(ClusterId, LocalTime)>,
    /// The problem to report to operators, if there is one.
    pub(crate) notice: Option<String>,
}

impl Survey {
    pub(crate) fn outnumbered_by(&self) -> Option<ClusterId> {
        self.outnumbered.map(|(cluster, _)| cluster)
    }

    pub(crate) fn foreign_seeds(&self) -> u64 {
        self.foreign.len() as u64
    }

    fn plates(&self) -> impl Iterator<Item = &Nameplate> {
        self.foreign.values().map(|(plate, _)| plate)
    }
}

/// Returns the cluster that this server belongs to or is asking to join, if the server started from seeds.
fn own_cluster(node: &Node) -> Option<ClusterId> {
    node.options.autopilot.as_ref()?;
    match node.membership {
        Membership::Member { .. } => node.configuration().map(|configuration| configuration.cluster),
        Membership::Empty { outside_of } => outside_of,
        _ => None,
    }
}

/// Evaluates the responses so far, and sends the requests that are due.
pub(crate) fn on_time(node: &mut Node) {
    let Some(own) = own_cluster(node) else {
        node.survey = Survey::default();
        return;
    };
    let now = node.now;
    if now < *node.survey.next_round.get_or_insert(now + ROUND) {
        return;
    }
    // If the last voter is stopping, it must find new servers quickly, before there are enough of them to
    // form their own cluster.
    let is_urgent = successors::are_wanted(node);
    node.survey.next_round = Some(now + if is_urgent { node.options.raft.heartbeat } else { ROUND });
    let unknown = node.options.join.iter().filter(|seed| !leads_into(node, seed, own));
    let unknown: BTreeSet<Address> = unknown.cloned().collect();
    node.survey.questions.retain(|seed, _| unknown.contains(seed));
    node.survey.unanswered.retain(|seed| unknown.contains(seed));
    node.survey.foreign.retain(|seed, (_, at)| unknown.contains(seed) && now.since(*at) < PAUSE);
    judge(node, own);
    for seed in unknown {
        let last = node.survey.questions.get(&seed);
        let skips_pause = is_urgent && !node.survey.unanswered.contains(&seed);
        if last.is_none_or(|(link, at)| node.links.link(*link).is_none() && (*at <= now || skips_pause)) {
            let link = node.links.next_id();
            node.links.insert(link, Some(seed.clone()), LinkStage::Surveying);
            node.survey.questions.insert(seed.clone(), (link, now));
            node.push(Output::Dial(link, seed));
        }
    }
}

/// Returns whether `seed` is this server's own address, or an open connection shows that it belongs to
/// cluster `own`.
fn leads_into(node: &Node, seed: &Address, own: ClusterId) -> bool {
    let link = node.peers.targets.get(seed).and_then(|target| target.link);
    match link.and_then(|link| node.links.stage(link)) {
        Some(LinkStage::Peer(_)) => true,
        Some(LinkStage::Forming(hello)) => hello.cluster == Some(own),
        _ => *seed == node.options.address,
    }
}

pub(super) fn on_dialed(node: &mut Node, id: LinkId) {
    node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
    naming::send_nameplate(node, id);
    let Some(seed) = node.links.link(id).and_then(|link| link.dialed.clone()) else { return };
    node.survey.unanswered.insert(seed);
}

/// Handles a seed's response, which is a single frame, and closes the connection.
pub(crate) fn on_answer(node: &mut Node, id: LinkId, bytes: &Bytes) {
    let link = node.links.link(id).filter(|link| link.origin.fits(None, None));
    let seed = link.and_then(|link| link.dialed.clone());
    node.close(id);
    let Ok(Frame::Nameplate(plate)) = Frame::decode_first(bytes) else { return };
    let (Some(seed), Some(own)) = (seed, own_cluster(node)) else { return };
    node.survey.unanswered.remove(&seed);
    successors::on_nameplate(node, &seed, &plate);
    if plate.cluster.is_some_and(|theirs| theirs != own || naming::differs(node, &plate)) {
        node.survey.questions.insert(seed.clone(), (id, node.now));
        node.survey.foreign.insert(seed, (plate, node.now));
    } else {
        node.survey.foreign.remove(&seed);
        node.survey.questions.insert(seed, (id, node.now + PAUSE));
    }
    note_majority(node);
}

/// Records whether most of the seeds lead to one other cluster. Those seeds must include at least two
/// different servers. Clusters whose name differs from this cluster's are ignored.
fn note_majority(node: &mut Node) {
    let mut processes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for plate in node.survey.plates().filter(|plate| !naming::differs(node, plate)) {
        processes.entry(plate.cluster).or_default().push(plate.process);
    }
    let majority = processes.into_iter().find_map(|(cluster, processes)| {
        let has_two_servers = processes.windows(2).any(|pair| pair[0] != pair[1]);
        cluster.filter(|_| has_two_servers && processes.len() * 2 > node.options.join.len())
    });
    if majority != node.survey.outnumbered_by() {
        node.survey.outnumbered = majority.map(|cluster| (cluster, node.now));
    }
}

/// Updates the status notice, and logs it if it changed.
fn judge(node: &mut Node, own: ClusterId) {
    note_majority(node);
    let survey = &node.survey;
    // If each cluster's seeds mostly lead to the other, there is no telling which one is wrong, so both
    // remain ready.
    let is_mutual = survey.plates().any(|plate| plate.outnumbered_by == Some(own));
    let has_lasted = survey.outnumbered.is_some_and(|(_, since)| node.now.since(since) >= GRACE);
    let finding =
        if has_lasted && !is_mutual { Status::OUTNUMBERED } else { "the seeds name another cluster" };
    let notice = (!survey.foreign.is_empty()).then(|| {
        let remedy = if survey.plates().all(|plate| plate.cluster == Some(own)) {
            "only the cluster names differ, so correct the `cluster-name` setting or the seeds"
        } else {
            "correct the seeds, or stop the cluster that shouldn't be running"
        };
        format!("{finding}: {}. This server's cluster is {own}: {remedy}", clusters_in_words(survey))
    });
    if notice != node.survey.notice {
        node.survey.notice.clone_from(&notice);
        node.notice(notice.map_or(Notice::OneCluster, Notice::OtherCluster));
    }
}

fn clusters_in_words(survey: &Survey) -> String {
    let mut clusters: BTreeMap<_, (&Address, usize)> = BTreeMap::new();
    for (seed, (plate, _)) in &survey.foreign {
        let Some(cluster) = plate.cluster else { continue };
        clusters.entry((cluster, &plate.name)).or_insert((seed, 0)).1 += 1;
    }
    let words = clusters.into_iter().take(MAX_NAMED).map(|((cluster, name), (first, count))| {
        let name = name.as_ref().map(|name| format!(" (`{name}`)")).unwrap_or_default();
        let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        format!("{cluster}{name} at {first}{others}")
    });
    Vec::from_iter(words).join(", ")
}
