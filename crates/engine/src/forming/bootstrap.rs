//! Takes a server from startup to membership.
//!
//! This module assigns an empty data directory its incarnation (I1), and forms a cluster from a fixed list of
//! empty servers (I2). An empty server becomes a member by *adopting* a configuration that includes its
//! incarnation, which means writing that configuration to disk and then starting Raft.

use std::collections::BTreeSet;

use atomix_protocol::advice::REJOIN;
use atomix_protocol::autopilot::Message;
use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::codec::Frame;
use atomix_protocol::{
    Address, Configuration, Incarnation, Index, LinkId, Member, MemberKind, ServerId, WriteBatch, limits,
};
use bytes::Bytes;

use super::{Forming, REPEAT, in_memory, joining, restored, twins};
use crate::admission::waiting_period;
use crate::connections::former_address;
use crate::disk;
use crate::disk::storage::Recovered;
use crate::node::Node;
use crate::node::links::{Link, LinkStage};
use crate::node::membership::{Adoption, Membership, NonMember};
use crate::output::Notice;

impl Forming {
    /// Determines from the data directory whether this server is a member, was removed, or is empty (I1).
    pub(crate) fn start(&mut self, node: &mut Node, mut recovered: Recovered) {
        self.restored_at = restored::index_of(&recovered);
        let of_snapshot = recovered.snapshot.as_mut().map(|meta| &mut meta.configuration);
        for known in recovered.configuration.iter_mut().chain(of_snapshot) {
            fill_in(node, known);
        }
        let snapshot = recovered.snapshot.as_ref();
        let of_snapshot = snapshot.map(|meta| &meta.configuration);
        let configuration =
            recovered.configuration.iter().chain(of_snapshot).max_by_key(|c| c.index).cloned();
        node.roster.committed.clone_from(&configuration);
        match (recovered.identity, configuration) {
            // A server that joins with a fixed role picks a new incarnation (the identity of its data
            // directory) on every start. The cluster may have accepted an earlier join request and then
            // removed that member, and a lagging server could still send it a configuration from before the
            // removal. A server that starts from seeds keeps its incarnation, because it can recover from
            // that situation and may already be listed as one of the first voters.
            (identity, None) if identity.is_none() || (node.joins() && node.options.autopilot.is_none()) => {
                twins::write_identity(node);
            }
            (_, None) => self.find_cluster(node),
            (identity, Some(configuration)) => {
                let non_member = match node.own_record(&configuration) {
                    Some(_) if identity.is_some() => {
                        let last_entry = recovered.entries.last().map(|entry| entry.id);
                        let last = last_entry.or(snapshot.map(|meta| meta.last));
                        node.stats.recovered_index = last.map_or(Index::ZERO, |last| last.index);
                        node.membership = Membership::Member { recovered: true };
                        let interrupted = joining::was_interrupted(node, &recovered);
                        become_member(node, configuration, recovered);
                        in_memory::stop_if_restored(node, self.restored_at);
                        waiting_period::delay_election(node);
                        if !former_address::ask(node) {
                            self.check_cluster(node);
                        }
                        self.resume_joining(node, interrupted);
                        disk::report_corruption(node);
                        return;
                    }
                    // A removed server stops storing configurations, so this configuration must be the one
                    // that removed it.
                    None if configuration.index > Index::ZERO => NonMember::removed(configuration),
                    _ => NonMember {
                        configuration,
                        notice: format!(
                            "no vote: this server is not on the member list that is stored in its data \
                             directory; {REJOIN}"
                        ),
                        was_removed: false,
                    },
                };
                node.membership = Membership::NonMember(non_member);
                node.update_targets();
            }
        }
    }

    /// Connects to the listed servers, to form a cluster with them or to join theirs.
    fn find_cluster(&mut self, node: &mut Node) {
        node.membership = Membership::Empty { outside_of: None };
        node.update_targets();
        consider_forming(node);
        self.discover(node);
    }

    /// Continues startup once a write that was issued before Raft started is durable. The write stored either
    /// the incarnation or the adopted configuration.
    pub(crate) fn on_own_write(&mut self, node: &mut Node) {
        match core::mem::replace(&mut node.membership, Membership::Empty { outside_of: None }) {
            Membership::Fresh => self.find_cluster(node),
            Membership::Adopting(adoption) => self.on_adopted(node, adoption),
            other => node.membership = other,
        }
    }

    /// Handles a message about forming or finding a cluster. Requests are valid only on accepted connections,
    /// and responses only on dialed ones.
    pub(crate) fn on_bootstrap(&mut self, node: &mut Node, id: LinkId, message: BootstrapMessage) {
        let dialed = node.links.link(id).and_then(|link| link.dialed.clone());
        match (message, dialed) {
            (BootstrapMessage::Probe { address }, None) if !address.is_too_long() => {
                report(node, id, address)
            }
            (BootstrapMessage::Form { configuration }, None) => self.on_form(node, id, configuration),
            (BootstrapMessage::Report { address, incarnation, configuration }, Some(dialed)) => {
                if address == dialed {
                    self.on_report(node, id, &address, incarnation, configuration);
                }
            }
            // Nothing to do. The other server closes this connection and reports its new cluster in its next
            // handshake.
            (BootstrapMessage::Formed { .. }, Some(_)) => {}
            _ => node.reject(id, "a misplaced message about forming a cluster".into()),
        }
    }

    fn on_report(
        &mut self,
        node: &mut Node,
        id: LinkId,
        address: &Address,
        incarnation: Incarnation,
        configuration: Option<Configuration>,
    ) {
        match configuration {
            Some(configuration) => {
                self.note_report(node, address, &configuration);
                if joining::may_join_at(node, address) {
                    self.meet_cluster(node, id, configuration);
                }
            }
            None => {
                if let Some(target) = node.peers.targets.get_mut(address) {
                    target.empty = Some(incarnation);
                }
                consider_forming(node);
            }
        }
    }

    fn on_form(&mut self, node: &mut Node, id: LinkId, configuration: Configuration) {
        let ours = node.configuration().map(|ours| ours.cluster);
        if ours == Some(configuration.cluster) {
            let incarnation = node.identity.incarnation;
            node.send(id, &Frame::Bootstrap(BootstrapMessage::Formed { incarnation }));
        } else if ours.is_none() {
            self.meet_cluster(node, id, configuration);
        } else {
            let detail = "this server belongs to another cluster".into();
            node.notice(Notice::Refused { link: id, detail });
        }
    }

    /// Handles a configuration that this empty server received, and adopts it if it includes this data
    /// directory's incarnation (I2).
    fn meet_cluster(&mut self, node: &mut Node, id: LinkId, configuration: Configuration) {
        let Membership::Empty { outside_of } = &node.membership else { return };
        // Don't adopt a joint configuration. Wait for the one that completes the membership change.
        if configuration.outgoing_voters.is_some() {
            return;
        }
        if !is_sound(&configuration) {
            return node.notice(Notice::Refused { link: id, detail: "an invalid configuration".into() });
        }
        // Ignore this configuration if this server has already seen a newer one of the same cluster that
        // doesn't include it. Any server ID that the older configuration assigns to this server is no longer
        // valid.
        if *outside_of == Some(configuration.cluster) && configuration.index < self.absent_from {
            return;
        }
        let asked = node.links.link(id).is_some_and(|link| link.dialed.is_some());
        if node.own_record(&configuration).is_none() {
            // Act on this configuration only if this server asked for it. Members send unrequested
            // configurations only to servers that are in them, and a stray one must not keep this server from
            // forming a cluster.
            if asked {
                self.stay_outside(node, &configuration);
            }
            return;
        }
        if twins::has_duplicate_identity_in(node, &configuration) && self.renew_identity(node) {
            self.met_cluster = Some(configuration.cluster);
            return;
        }
        node.stats.bootstrap_resumed += u64::from(asked && configuration.index == Index::ZERO);
        node.stats.taken_in += u64::from(configuration.index > Index::ZERO);
        adopt(node, Adoption { configuration, from: Some(id), formed_here: false });
    }

    /// Records that the listed servers already have a cluster that doesn't include this server.
    ///
    /// If they belong to several clusters, this chooses the one with the most listed servers, because a
    /// single server may have the wrong data directory. In a tie, the first choice stands as long as it is
    /// connected.
    fn stay_outside(&mut self, node: &mut Node, configuration: &Configuration) {
        let Membership::Empty { outside_of } = &mut node.membership else { return };
        let cluster = configuration.cluster;
        let presence = |cluster| {
            let (count, is_connected) = node.peers.presence(cluster, &node.options);
            // A server that is rejoining always prefers its former cluster, because its clients still use
            // that cluster.
            (is_connected && self.former_cluster == Some(cluster), count, is_connected)
        };
        if outside_of.is_some_and(|met| met != cluster && presence(met) >= presence(cluster)) {
            return;
        }
        if outside_of.replace(cluster) == Some(cluster) {
            self.absent_from = self.absent_from.max(configuration.index);
        } else {
            self.absent_from = configuration.index;
            node.notice(Notice::Joiner { cluster, asks: node.joins() });
        }
        joining::ask_members(node, configuration);
    }

    /// Makes this server a member, now that the configuration that it adopted is durable.
    fn on_adopted(&mut self, node: &mut Node, adoption: Adoption) {
        let Adoption { configuration, from, formed_here } = adoption;
        let is_accepted = |from: &LinkId| node.links.link(*from).is_some_and(|link| link.dialed.is_none());
        if let Some(from) = from.filter(is_accepted) {
            let incarnation = node.identity.incarnation;
            node.send(from, &Frame::Bootstrap(BootstrapMessage::Formed { incarnation }));
        }
        node.membership = Membership::Member { recovered: false };
        node.roster.discovered.clear();
        node.roster.join_addresses.retain(|_| node.options.autopilot.is_none());
        become_member(node, configuration, Recovered::default());
        // A new cluster has no leader to wait for, so campaign immediately. Each member receives the pre-vote
        // when its connection opens.
        if formed_here && let Some(raft) = &mut node.raft {
            raft.campaign_at(node.now);
        }
        self.next_join = node.joins().then_some(node.now);
        renew_handshakes(node, formed_here);
    }
}

/// Fills in this server's addresses in a configuration that was restored from a backup, which leaves them
/// empty.
fn fill_in(node: &Node, configuration: &mut Configuration) {
    let members = configuration.members.iter_mut();
    for own in members.filter(|member| member.incarnation == node.identity.incarnation) {
        if own.peer_address.as_str().is_empty() {
            own.peer_address.clone_from(&node.options.address);
            own.client_address.clone_from(&node.options.client_address);
        }
    }
}

/// Sends the messages for forming or joining a cluster on a connection that this server dialed, and schedules
/// them to be resent.
///
/// The messages repeat until the connection closes. Each side closes it on becoming a member.
pub(crate) fn send_messages(node: &mut Node, id: LinkId) {
    let Some(link) = node.links.link(id) else { return };
    let (Some(address), LinkStage::Forming(hello)) = (link.dialed.clone(), &link.stage) else { return };
    let are_both_empty = hello.cluster.is_none() && matches!(node.membership, Membership::Empty { .. });
    let (message, join) = match (&node.membership, &node.roster.committed) {
        (Membership::Empty { outside_of }, _) => {
            // Send a join request only to the cluster that this server has chosen.
            let is_chosen = hello.cluster.is_some() && hello.cluster == *outside_of;
            let joins = node.joins() && is_chosen && joining::may_join_at(node, &address);
            let join = joins.then(|| BootstrapMessage::Join(node.join_request()));
            (Some(BootstrapMessage::Probe { address }), join)
        }
        // Send only a committed configuration. An uncommitted one could be rolled back, but a server that
        // adopted it would keep it forever.
        (Membership::Member { .. }, Some(configuration)) => {
            let meant = configuration.member_by_incarnation(hello.incarnation).is_some();
            let is_empty = hello.cluster.is_none();
            let is_joint = configuration.outgoing_voters.is_some();
            let form = (is_empty && meant && !is_joint)
                .then(|| BootstrapMessage::Form { configuration: configuration.clone() });
            let recovered = matches!(node.membership, Membership::Member { recovered: true });
            let initial = configuration.index == Index::ZERO;
            node.stats.bootstrap_resumed += u64::from(form.is_some() && recovered && initial);
            (form, None)
        }
        _ => (None, None),
    };
    if join.is_some() && !node.levels.own.is_empty() {
        node.send(id, &node.levels.announcement(node.options.program, None, None, false));
    }
    if join.is_some() {
        node.send_profile(id);
    } else if are_both_empty && node.options.autopilot.is_some() {
        node.send_autopilot(id, Message::Discover(node.options.address.clone()));
    }
    for message in message.into_iter().chain(join) {
        node.send(id, &Frame::Bootstrap(message));
    }
    node.links.set_deadline(id, Some(node.now + REPEAT));
}

fn report(node: &mut Node, id: LinkId, address: Address) {
    // Report only what is durable. The other server will repeat its request.
    if matches!(node.membership, Membership::Fresh | Membership::Adopting(_)) {
        return;
    }
    // The other server would form a cluster with this one if it learned that this one is empty.
    if node.roster.committed.is_none() && in_memory::refusal(node).is_some() {
        return;
    }
    let incarnation = node.identity.incarnation;
    let configuration = node.roster.committed.clone();
    node.send(id, &Frame::Bootstrap(BootstrapMessage::Report { address, incarnation, configuration }));
}

fn adopt(node: &mut Node, adoption: Adoption) {
    let configuration = Some(adoption.configuration.clone());
    node.write_own(WriteBatch { configuration, ..WriteBatch::default() });
    node.membership = Membership::Adopting(adoption);
}

/// Forms a cluster if this server has the lowest listed address and all listed servers reported that they are
/// empty (I2).
fn consider_forming(node: &mut Node) {
    if !matches!(node.membership, Membership::Empty { .. }) || in_memory::refusal(node).is_some() {
        return;
    }
    let list = listed(node);
    let has_lowest_address = list.iter().min() == Some(&node.options.address);
    if !has_lowest_address || list.len() > limits::VOTERS {
        return;
    }
    let incarnations: Option<Vec<Incarnation>> =
        list.iter().map(|address| known_empty(node, address)).collect();
    let Some(incarnations) = incarnations else { return };
    // If two addresses lead to the same data directory, that directory would get two votes.
    if incarnations.iter().collect::<BTreeSet<_>>().len() < list.len() {
        return;
    }
    form(node, list.into_iter().zip(incarnations).collect());
}

pub(super) fn form(node: &mut Node, voters: Vec<(Address, Incarnation)>) {
    let configuration = first_configuration(node, voters);
    adopt(node, Adoption { configuration, from: None, formed_here: true });
}

/// Returns the addresses in the `bootstrap` option in their original order, without duplicates.
pub(crate) fn listed(node: &Node) -> Vec<Address> {
    let mut seen = BTreeSet::new();
    node.options.bootstrap.iter().filter(|address| seen.insert(*address)).cloned().collect()
}

/// Returns the incarnation of a listed server if it reported an empty data directory.
pub(crate) fn known_empty(node: &Node, address: &Address) -> Option<Incarnation> {
    if *address == node.options.address {
        return Some(node.identity.incarnation);
    }
    node.peers.targets.get(address)?.empty
}

// Implements I3 of protocol/identity.md.
fn first_configuration(node: &Node, voters: Vec<(Address, Incarnation)>) -> Configuration {
    let members: Vec<Member> = (1..)
        .zip(voters)
        .map(|(id, (address, incarnation))| Member {
            id: ServerId(id),
            incarnation,
            client_address: if address == node.options.address {
                node.options.client_address.clone()
            } else {
                address.clone()
            },
            peer_address: address,
            kind: MemberKind::Voter,
            priority: 0,
        })
        .collect();
    Configuration {
        cluster: node.options.fresh_cluster,
        next_server_id: members.len() as u64 + 1,
        members,
        ..Configuration::default()
    }
}

/// Closes the connections whose handshakes are out of date now that this server is a member. If this server
/// formed the cluster, it keeps the connections on which it has to send the first configuration.
fn renew_handshakes(node: &mut Node, formed_here: bool) {
    let waits_for_form = |link: &Link| link.dialed.is_some() && matches!(link.stage, LinkStage::Forming(_));
    for id in node.links.ids() {
        if formed_here && node.links.link(id).is_some_and(waits_for_form) {
            send_messages(node, id);
        } else {
            node.close(id);
        }
    }
    node.update_targets();
}

fn become_member(node: &mut Node, configuration: Configuration, recovered: Recovered) {
    let Some(server) = node.own_record(&configuration).map(|member| member.id) else { return };
    node.roster.committed = Some(configuration.clone());
    node.notice(Notice::Member { cluster: configuration.cluster, server });
    let older = recovered.older;
    let recovered = atomix_raft::Recovered {
        hard_state: recovered.hard_state,
        configuration,
        snapshot: recovered.snapshot,
        entries: recovered.entries,
        abstention: recovered.repair_until,
    };
    let config = node.options.raft.clone();
    let mut raft =
        atomix_raft::Raft::with_older(config, server, recovered, older, node.options.seed, node.now);
    // Put this process's random boot nonce in each no-op entry. If the cluster is restored from older data,
    // another leader's term can start at the same log index, and the nonce tells the two apart (S12).
    raft.set_no_op(Bytes::copy_from_slice(&node.options.boot_nonce.0.to_le_bytes()));
    node.raft = Some(raft);
    node.consensus(atomix_raft::Input::Room(!node.disk.full));
    compare_list(node);
    node.update_targets();
}

/// Logs a notice if the listed servers differ from the configuration. The list doesn't change the membership
/// of a data directory that is already in use.
fn compare_list(node: &mut Node) {
    let Some(configuration) = node.configuration() else { return };
    let members: BTreeSet<&Address> = configuration.members.iter().map(|m| &m.peer_address).collect();
    let listed: BTreeSet<&Address> = node.options.bootstrap.iter().collect();
    let joins_elsewhere = node.joins() && !node.options.join.iter().any(|address| members.contains(address));
    let lists_others = !listed.is_empty() && listed != members;
    if (joins_elsewhere || lists_others) && node.options.autopilot.is_none() {
        node.notice(Notice::BootstrapDiffers);
    }
}

/// The highest log index and server ID to accept from another server, so that incrementing them can't
/// overflow.
const FAR: u64 = u64::MAX >> 1;

/// Returns whether a received configuration is well formed, within the limits, and not in the middle of a
/// membership change. Raft relies on these properties.
fn is_sound(configuration: &Configuration) -> bool {
    let members = &configuration.members;
    let fits = |member: &Member| !member.peer_address.is_too_long() && !member.client_address.is_too_long();
    let ascending = members.windows(2).all(|pair| pair[0].id < pair[1].id);
    let incarnations: BTreeSet<_> = members.iter().map(|member| member.incarnation).collect();
    let voters = configuration.voters().count();
    let last = members.last().map_or(0, |member| member.id.0);
    ascending
        && incarnations.len() == members.len()
        && members.len() <= limits::MEMBERS
        && members.iter().all(|member| member.kind != MemberKind::Leaving && fits(member))
        && (1..=limits::VOTERS).contains(&voters)
        && configuration.next_server_id > last
        && configuration.next_server_id <= FAR
        && configuration.index.0 <= FAR
        && configuration.outgoing_voters.is_none()
}
