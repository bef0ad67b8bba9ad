//! Sends and records *profiles*, with which servers that were started from seeds describe themselves.
//!
//! A profile contains the server's desired number of voters, its zone, and whether it is about to stop. The
//! same frame says which disks are persistent (U9).

use atomix_protocol::autopilot::{Disks, Intent, Message, Profile};
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{Configuration, LinkId, ServerId, limits};

use super::Node;
use crate::autopilot::policy::{Disk, Margin};

impl Node {
    /// Returns this server's profile, if it was started from seeds.
    pub(crate) fn own_profile(&self) -> Option<Profile> {
        let settings = self.options.autopilot.as_ref()?;
        Some(Profile { voters: settings.voters, zone: settings.zone.clone(), intent: self.roster.intent })
    }

    pub(crate) fn send_profile(&mut self, id: LinkId) {
        let Some(profile) = self.own_profile() else { return };
        let members = self.configuration().into_iter().flat_map(|configuration| &configuration.members);
        let others = members.map(|member| member.id).filter(|member| Some(*member) != self.server());
        let lasting = others.filter(|member| self.disk_of(*member) == Disk::Persistent).collect();
        let allows_mixed = self.options.autopilot.as_ref().is_some_and(|settings| settings.mixed_disks);
        let disks = Disks { is_ephemeral: self.has_ephemeral_disk(), lasting, allows_mixed };
        self.send_autopilot(id, Message::Profile(profile, Some(disks)));
    }

    /// Sends a message about automatic roles.
    pub(crate) fn send_autopilot(&mut self, id: LinkId, message: Message) {
        self.send_message(id, ServerMessage::Autopilot(message));
    }

    /// Records another server's profile, or that it has none. Any process can claim an ID that isn't in the
    /// configuration, so the number of profiles for such IDs is limited.
    pub(crate) fn note_profile(&mut self, server: ServerId, profile: Option<Profile>) {
        if self.record(server).is_some() || self.roster.profiles.len() < 2 * limits::MEMBERS {
            self.roster.profiles.insert(server, profile);
        }
    }

    /// Records the disk types from a profile frame. What a member says about its own disk overrides what
    /// others said about it.
    pub(crate) fn note_disks(&mut self, from: ServerId, disks: Option<Disks>) {
        let Some(Disks { is_ephemeral, lasting, allows_mixed }) = disks else { return };
        self.note_disk(from, if is_ephemeral { Disk::Ephemeral } else { Disk::Persistent });
        if is_ephemeral && !allows_mixed && self.roster.disks.contains_key(&from) {
            self.roster.undeclared_ephemeral.insert(from);
        } else {
            self.roster.undeclared_ephemeral.remove(&from);
        }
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

    /// Returns the type of a member's disk, as far as this server knows.
    pub(crate) fn disk_of(&self, server: ServerId) -> Disk {
        if self.server() == Some(server) {
            return if self.has_ephemeral_disk() { Disk::Ephemeral } else { Disk::Persistent };
        }
        match self.roster.profiles.get(&server) {
            // A server without a profile has a fixed role, and the settings don't allow that with an
            // ephemeral disk.
            Some(None) => Disk::Persistent,
            _ => self.roster.disks.get(&server).copied().unwrap_or(Disk::Unknown),
        }
    }

    /// Returns the number of voters with persistent disks minus the number with ephemeral ones, as far as
    /// this server knows.
    pub(crate) fn margin(&self, configuration: &Configuration) -> Margin {
        Margin::of(configuration.voters().map(|voter| self.disk_of(voter)))
    }

    /// Returns whether the leader has a fixed role, in which case it doesn't assign roles automatically.
    pub(crate) fn has_fixed_leader(&self) -> bool {
        self.known_leader().is_some_and(|leader| matches!(self.roster.profiles.get(&leader), Some(None)))
    }

    /// Returns a member's last known intent to keep running, stop or leave.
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
