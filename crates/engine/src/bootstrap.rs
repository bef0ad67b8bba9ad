//! From an empty data directory to a member: the directory's incarnation, and forming a cluster from a list of empty servers.

use core::time::Duration;
use std::collections::BTreeSet;

use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::codec::Frame;
use atomix_protocol::{
    Address, Configuration, Identity, Incarnation, Index, LinkId, LocalTime, Member, MemberKind, ServerId,
    WriteBatch, limits,
};
use bytes::Bytes;

use crate::engine::Engine;
use crate::links::Stage;
use crate::membership::{Adoption, Membership, NonMember};
use crate::output::Notice;
use crate::storage::Recovered;

/// Time after which a message about forming or joining a cluster is sent again.
pub(crate) const REPEAT: Duration = Duration::from_millis(500);

impl Engine {
    /// Decides from the data directory what this server is: a member, removed, or empty.
    pub(crate) fn start(&mut self, now: LocalTime, mut recovered: Recovered) {
        let of_snapshot = recovered.snapshot.as_mut().map(|(meta, _)| &mut meta.configuration);
        recovered.configuration.iter_mut().chain(of_snapshot).for_each(|known| self.fill_in(known));
        let snapshot = recovered.snapshot.as_ref().map(|(meta, _)| meta);
        let of_snapshot = snapshot.map(|meta| &meta.configuration);
        let configuration =
            recovered.configuration.iter().chain(of_snapshot).max_by_key(|c| c.index).cloned();
        self.members.committed.clone_from(&configuration);
        match (recovered.identity, configuration) {
            // A joining server takes a new incarnation at each start. An earlier join request may have been granted and undone
            // since. A server that is behind would then give this one a place that it no longer has.
            (identity, None) if identity.is_none() || self.joins() => {
                self.identity = Identity { incarnation: self.options.fresh_incarnation };
                let batch = WriteBatch { identity: Some(self.identity), ..WriteBatch::default() };
                self.write_own(batch);
            }
            (_, None) => self.find_cluster(now),
            (identity, Some(configuration)) => {
                let non_member = match self.own_record(&configuration) {
                    Some(_) if identity.is_some() => {
                        self.stats.recovered_index = recovered.entries.last().map_or_else(
                            || snapshot.map_or_else(Default::default, |meta| meta.last.index),
                            |entry| entry.id.index,
                        );
                        self.membership = Membership::Member { recovered: true };
                        let interrupted = self.was_interrupted(&recovered);
                        self.become_member(now, configuration, recovered);
                        self.check_cluster(now);
                        self.resume_joining(now, interrupted);
                        self.report_damage();
                        return;
                    }
                    // A directory holds no later configuration than the one that removed its server.
                    None if configuration.index > Index::ZERO => NonMember::removed(configuration),
                    _ => NonMember {
                        configuration,
                        notice: "no vote: the configuration in this data directory does not name the directory; start with an empty one and --join"
                            .into(),
                        was_removed: false,
                    },
                };
                self.membership = Membership::NonMember(non_member);
                self.update_targets(now);
            }
        }
    }

    /// Completes this server's record in a configuration restored from a backup, which does not contain the new address.
    fn fill_in(&self, configuration: &mut Configuration) {
        let members = configuration.members.iter_mut();
        for own in members.filter(|member| member.incarnation == self.identity.incarnation) {
            if own.peer_address.as_str().is_empty() {
                own.peer_address.clone_from(&self.options.address);
                own.client_address.clone_from(&self.options.client_address);
            }
        }
    }

    /// A write from before there is consensus is durable: the incarnation, or the first configuration.
    pub(crate) fn on_own_write(&mut self, now: LocalTime) {
        match core::mem::replace(&mut self.membership, Membership::Empty { outside_of: None }) {
            Membership::Fresh => self.find_cluster(now),
            Membership::Adopting(adoption) => self.on_adopted(now, adoption),
            other => self.membership = other,
        }
    }

    /// Connects to the listed servers, to form a cluster with them or to join theirs.
    fn find_cluster(&mut self, now: LocalTime) {
        self.membership = Membership::Empty { outside_of: None };
        self.update_targets(now);
        self.consider_forming();
    }

    /// Sends what a server without a common cluster has to know, and repeats it until the link ends. Each end closes the link
    /// when it becomes a member.
    pub(crate) fn send_bootstrap(&mut self, now: LocalTime, id: LinkId) {
        let Some(link) = self.links.link(id) else { return };
        let (Some(address), Stage::Forming(hello)) = (link.dialed.clone(), &link.stage) else { return };
        let (message, join) = match (&self.membership, &self.members.committed) {
            (Membership::Empty { outside_of }, _) => {
                let joins = self.joins() && hello.cluster.is_some() && hello.cluster == *outside_of;
                let join = joins.then(|| BootstrapMessage::Join(self.join_request()));
                (Some(BootstrapMessage::Probe { address }), join)
            }
            // Only a committed configuration is sent. Another one may be undone, and a server that had adopted it would keep it for ever.
            (Membership::Member { .. }, Some(configuration)) => {
                let meant = configuration.member_by_incarnation(hello.incarnation).is_some();
                let form = (hello.cluster.is_none() && meant && configuration.outgoing_voters.is_none())
                    .then(|| BootstrapMessage::Form { configuration: configuration.clone() });
                let recovered = matches!(self.membership, Membership::Member { recovered: true });
                let initial = configuration.index == Index::ZERO;
                self.stats.bootstrap_resumed += u64::from(form.is_some() && recovered && initial);
                (form, None)
            }
            _ => (None, None),
        };
        for message in message.into_iter().chain(join) {
            self.send(id, &Frame::Bootstrap(message));
        }
        self.links.set_deadline(id, Some(now + REPEAT));
    }

    /// Handles a message about forming or joining a cluster. Requests come on accepted links, answers on dialled ones.
    pub(crate) fn on_bootstrap(&mut self, now: LocalTime, id: LinkId, message: BootstrapMessage) {
        let dialed = self.links.link(id).and_then(|link| link.dialed.clone());
        match (message, dialed) {
            (BootstrapMessage::Probe { address }, None) if !address.is_too_long() => self.report(id, address),
            (BootstrapMessage::Join(joining), None) => self.on_join(now, id, &joining),
            (BootstrapMessage::Form { configuration }, None) => self.on_form(now, id, configuration),
            (BootstrapMessage::Report { address, incarnation, configuration }, Some(dialed)) => {
                if address == dialed {
                    self.on_report(now, id, &address, incarnation, configuration);
                }
            }
            // No action is needed. The other end closes the link, and shows its new cluster on the next one.
            (BootstrapMessage::Formed { .. }, Some(_)) => {}
            _ => self.reject(now, id, "a misplaced message about forming a cluster".into()),
        }
    }

    fn report(&mut self, id: LinkId, address: Address) {
        // Only durable facts are reported. The other server repeats its request.
        if matches!(self.membership, Membership::Fresh | Membership::Adopting(_)) {
            return;
        }
        let incarnation = self.identity.incarnation;
        let configuration = self.members.committed.clone();
        self.send(id, &Frame::Bootstrap(BootstrapMessage::Report { address, incarnation, configuration }));
    }

    fn on_report(
        &mut self,
        now: LocalTime,
        id: LinkId,
        address: &Address,
        incarnation: Incarnation,
        configuration: Option<Configuration>,
    ) {
        match configuration {
            Some(configuration) => self.meet_cluster(now, id, configuration),
            None => {
                if let Some(target) = self.peers.targets.get_mut(address) {
                    target.empty = Some(incarnation);
                }
                self.consider_forming();
            }
        }
    }

    fn on_form(&mut self, now: LocalTime, id: LinkId, configuration: Configuration) {
        let ours = self.configuration().map(|ours| ours.cluster);
        if ours == Some(configuration.cluster) {
            let incarnation = self.identity.incarnation;
            self.send(id, &Frame::Bootstrap(BootstrapMessage::Formed { incarnation }));
        } else if ours.is_none() {
            self.meet_cluster(now, id, configuration);
        } else {
            let detail = "this server belongs to another cluster".into();
            self.notice(Notice::Refused { link: id, detail });
        }
    }

    /// An empty server learns of a cluster. It adopts the configuration if that names this very data directory.
    fn meet_cluster(&mut self, now: LocalTime, id: LinkId, configuration: Configuration) {
        let Membership::Empty { outside_of } = &self.membership else { return };
        // During a change of the configuration, this server waits for the next one.
        if configuration.outgoing_voters.is_some() {
            return;
        }
        if !is_sound(&configuration) {
            self.notice(Notice::Refused { link: id, detail: "an invalid configuration".into() });
            return;
        }
        // A newer configuration of the same cluster does not name this server any more. An id taken from this one would be void.
        if *outside_of == Some(configuration.cluster) && configuration.index < self.members.absent_from {
            return;
        }
        let place = self.own_record(&configuration);
        let asked = self.links.link(id).is_some_and(|link| link.dialed.is_some());
        let Some(place) = place else {
            // A server sends its configuration unasked only to those that it names. Another one must not keep this server from
            // forming a cluster.
            if asked {
                self.stay_outside(now, &configuration);
            }
            return;
        };
        let identity = Identity { incarnation: place.incarnation };
        let pretended = (identity != self.identity).then_some(identity);
        self.identity = pretended.unwrap_or(self.identity);
        self.stats.bootstrap_resumed += u64::from(asked && configuration.index == Index::ZERO);
        self.stats.taken_in += u64::from(configuration.index > Index::ZERO);
        self.adopt(Adoption { configuration, from: Some(id), formed_here: false }, pretended);
    }

    /// Notes that the listed servers have a cluster without this one. If there are several clusters, the one with most of the
    /// servers counts. Between equals it stays the first one while it is connected, since a single server may have the wrong
    /// directory.
    fn stay_outside(&mut self, now: LocalTime, configuration: &Configuration) {
        let Membership::Empty { outside_of } = &mut self.membership else { return };
        let cluster = configuration.cluster;
        let presence = |cluster| self.peers.presence(cluster, &self.options);
        if outside_of.is_some_and(|met| met != cluster && presence(met) >= presence(cluster)) {
            return;
        }
        if outside_of.replace(cluster) == Some(cluster) {
            self.members.absent_from = self.members.absent_from.max(configuration.index);
        } else {
            self.members.absent_from = configuration.index;
            self.stats.joiner += 1;
            self.notice(Notice::Joiner { cluster, asks: self.joins() });
        }
        self.ask_members(now, configuration);
    }

    /// Returns the record of this very data directory.
    pub(crate) fn own_record<'a>(&self, configuration: &'a Configuration) -> Option<&'a Member> {
        configuration.member_by_incarnation(self.identity.incarnation)
    }

    fn adopt(&mut self, adoption: Adoption, identity: Option<Identity>) {
        let configuration = Some(adoption.configuration.clone());
        self.write_own(WriteBatch { identity, configuration, ..WriteBatch::default() });
        self.membership = Membership::Adopting(adoption);
    }

    /// Forms a cluster, if this server has the lowest listed address and all listed servers have reported that they are empty.
    fn consider_forming(&mut self) {
        if !matches!(self.membership, Membership::Empty { .. }) {
            return;
        }
        let list = self.listed();
        if list.is_empty() || list.len() > limits::VOTERS || list.iter().min() != Some(&self.options.address)
        {
            return;
        }
        let incarnations: Option<Vec<Incarnation>> =
            list.iter().map(|address| self.known_empty(address)).collect();
        let Some(incarnations) = incarnations else { return };
        if incarnations.iter().collect::<BTreeSet<_>>().len() < list.len() {
            return;
        }
        let configuration = self.first_configuration(list, &incarnations);
        self.adopt(Adoption { configuration, from: None, formed_here: true }, None);
    }

    /// Returns the listed servers in the given order, without repetitions.
    pub(crate) fn listed(&self) -> Vec<Address> {
        let mut seen = BTreeSet::new();
        self.options.bootstrap.iter().filter(|address| seen.insert(*address)).cloned().collect()
    }

    /// Returns the incarnation of a listed server that has reported an empty directory.
    pub(crate) fn known_empty(&self, address: &Address) -> Option<Incarnation> {
        if *address == self.options.address {
            return Some(self.identity.incarnation);
        }
        self.peers.targets.get(address)?.empty
    }

    fn first_configuration(&self, list: Vec<Address>, incarnations: &[Incarnation]) -> Configuration {
        let members: Vec<Member> = (1..)
            .zip(list)
            .zip(incarnations)
            .map(|((id, address), incarnation)| Member {
                id: ServerId(id),
                incarnation: *incarnation,
                client_address: if address == self.options.address {
                    self.options.client_address.clone()
                } else {
                    address.clone()
                },
                peer_address: address,
                kind: MemberKind::Voter,
                priority: 0,
            })
            .collect();
        Configuration {
            cluster: self.options.fresh_cluster,
            next_server_id: members.len() as u64 + 1,
            members,
            ..Configuration::default()
        }
    }

    /// The first configuration is durable. From now on this server votes.
    fn on_adopted(&mut self, now: LocalTime, adoption: Adoption) {
        let Adoption { configuration, from, formed_here } = adoption;
        let is_accepted = |from: &LinkId| self.links.link(*from).is_some_and(|link| link.dialed.is_none());
        if let Some(from) = from.filter(is_accepted) {
            let incarnation = self.identity.incarnation;
            self.send(from, &Frame::Bootstrap(BootstrapMessage::Formed { incarnation }));
        }
        self.membership = Membership::Member { recovered: false };
        self.become_member(now, configuration, Recovered::default());
        // A new cluster has no leader to wait for. The pre-vote reaches each member when its link opens.
        if let Some(raft) = self.raft.as_mut().filter(|_| formed_here) {
            raft.campaign_at(now);
        }
        self.members.next_join = self.joins().then_some(now);
        self.renew_handshakes(now, formed_here);
    }

    /// Closes the links, whose handshakes no longer describe this server. Links on which others wait for the first configuration stay.
    fn renew_handshakes(&mut self, now: LocalTime, formed_here: bool) {
        let links: Vec<(LinkId, bool)> = self
            .links
            .iter()
            .map(|(id, link)| (id, link.dialed.is_some() && matches!(link.stage, Stage::Forming(_))))
            .collect();
        for (id, waits_for_form) in links {
            if formed_here && waits_for_form {
                self.send_bootstrap(now, id);
            } else {
                self.close(now, id);
            }
        }
        self.update_targets(now);
    }

    fn become_member(&mut self, now: LocalTime, configuration: Configuration, recovered: Recovered) {
        let Some(server) = self.own_record(&configuration).map(|member| member.id) else { return };
        self.members.committed = Some(configuration.clone());
        self.notice(Notice::Member { cluster: configuration.cluster, server });
        let recovered = atomix_raft::Recovered {
            hard_state: recovered.hard_state,
            configuration,
            snapshot: recovered.snapshot.map(|(meta, _)| meta),
            entries: recovered.entries,
            abstention: recovered.repair_until,
        };
        let config = self.options.raft.clone();
        let mut raft = atomix_raft::Raft::new(config, server, recovered, self.options.seed, now);
        raft.set_no_op(Bytes::copy_from_slice(&self.options.boot_nonce.0.to_le_bytes()));
        self.raft = Some(raft);
        self.consensus(now, atomix_raft::Input::Room(!self.disk.full));
        self.compare_list();
        self.update_targets(now);
    }

    /// Reports a list of servers that differs from the configuration. On a directory in use the list has no effect.
    fn compare_list(&mut self) {
        let Some(configuration) = self.configuration() else { return };
        let members: BTreeSet<&Address> = configuration.members.iter().map(|m| &m.peer_address).collect();
        let listed: BTreeSet<&Address> = self.options.bootstrap.iter().collect();
        let elsewhere = self.joins() && !self.options.join.iter().any(|address| members.contains(address));
        if elsewhere || (!listed.is_empty() && listed != members) {
            self.notice(Notice::BootstrapDiffers);
        }
    }
}

/// Highest index and id accepted from another server, so that counting on from them never overflows.
const FAR: u64 = u64::MAX >> 1;

/// Returns whether a received configuration is valid, committed and complete. Consensus relies on that.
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
