//! What servers that start from seeds tell each other of themselves.

use atomix_protocol::autopilot::{Disks, Intent, Message, Profile};
use atomix_protocol::handshake::UPGRADES;
use atomix_protocol::{Configuration, LinkId, ServerId, limits};

use super::Node;
use crate::autopilot::policy::{Disk, Margin};
use crate::output::Output;

impl Node {
    /// Returns this server's profile, if it has started from seeds.
    pub(crate) fn own_profile(&self) -> Option<Profile> {
        let settings = self.options.autopilot.as_ref()?;
        Some(Profile { voters: settings.voters, zone: settings.zone.clone(), intent: self.roster.intent })
    }

    pub(crate) fn send_profile(&mut self, id: LinkId) {
        let Some(profile) = self.own_profile().filter(|_| self.knows_autopilot(id)) else { return };
        let members = self.configuration().into_iter().flat_map(|configuration| &configuration.members);
        let others = members.map(|member| member.id).filter(|member| Some(*member) != self.server());
        let lasting = others.filter(|member| self.disk_of(*member) == Disk::Persistent).collect();
        let disks = Disks { is_ephemeral: self.has_ephemeral_disk(), lasting };
        self.push(Output::Send(id, disks.encode_behind(profile)));
    }

    fn knows_autopilot(&self, id: LinkId) -> bool {
        self.links.link(id).is_some_and(|link| link.feature_level >= UPGRADES)
    }

    /// Sends a message, unless the server at the other end is too old for it.
    pub(crate) fn send_autopilot(&mut self, id: LinkId, message: &Message) {
        if self.knows_autopilot(id) {
            self.push(Output::Send(id, message.encode()));
        }
    }

    /// Notes the profile of another server, or that it has none. Any process can claim an id that the
    /// configuration lacks, so the number of such profiles is limited.
    pub(crate) fn note_profile(&mut self, server: ServerId, profile: Option<Profile>) {
        if self.record(server).is_some() || self.roster.profiles.len() < 2 * limits::MEMBERS {
            self.roster.profiles.insert(server, profile);
        }
    }

    /// Notes what a profile shows of disks. A member's own word overrides what others have said of it.
    pub(crate) fn note_disks(&mut self, from: ServerId, intent: Intent, disks: Option<Disks>) {
        let Some(Disks { is_ephemeral, lasting }) = disks else {
            // A server before 0.1.5 does not tell, but with an ephemeral disk it would leave.
            if intent == Intent::Stop {
                self.note_disk(from, Disk::Persistent);
            }
            return;
        };
        self.note_disk(from, if is_ephemeral { Disk::Ephemeral } else { Disk::Persistent });
        for server in lasting {
            if self.disk_of(server) == Disk::Unknown {
                self.note_disk(server, Disk::Persistent);
            }
        }
    }

    fn note_disk(&mut self, server: ServerId, disk: Disk) {
        if self.record(server).is_some() || self.roster.disks.len() < 2 * limits::MEMBERS {
            self.roster.disks.insert(server, disk);
        }
    }

    pub(crate) fn has_ephemeral_disk(&self) -> bool {
        self.options.autopilot.as_ref().is_some_and(|settings| settings.has_ephemeral_disk)
    }

    /// Returns what this server knows of a member's disk.
    pub(crate) fn disk_of(&self, server: ServerId) -> Disk {
        if self.server() == Some(server) {
            return if self.has_ephemeral_disk() { Disk::Ephemeral } else { Disk::Persistent };
        }
        match self.roster.profiles.get(&server) {
            // The settings allow no ephemeral disk with a fixed role.
            Some(None) => Disk::Persistent,
            _ => self.roster.disks.get(&server).copied().unwrap_or(Disk::Unknown),
        }
    }

    /// Returns by how many votes persistent disks outnumber ephemeral ones, as far as this server knows.
    pub(crate) fn margin(&self, configuration: &Configuration) -> Margin {
        Margin::of(configuration.voters().map(|voter| self.disk_of(voter)))
    }

    /// Returns whether the leader has a fixed role, so that it changes no roles by itself.
    pub(crate) fn has_fixed_leader(&self) -> bool {
        self.known_leader().is_some_and(|leader| matches!(self.roster.profiles.get(&leader), Some(None)))
    }

    /// Returns what a member was about to do when this server last heard of it.
    pub(crate) fn intent_of(&self, server: ServerId) -> Intent {
        if self.server() == Some(server) {
            return self.roster.intent;
        }
        self.roster
            .profiles
            .get(&server)
            .and_then(Option::as_ref)
            .map_or(Intent::Stay, |profile| profile.intent)
    }
}
