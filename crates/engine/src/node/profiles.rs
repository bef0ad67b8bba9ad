//! What servers that start from seeds tell each other of themselves.

use atomix_protocol::autopilot::{Intent, Message, Profile};
use atomix_protocol::handshake::UPGRADES;
use atomix_protocol::{LinkId, ServerId, limits};

use super::Node;
use crate::output::Output;

impl Node {
    /// Returns this server's profile, if it has started from seeds.
    pub(crate) fn own_profile(&self) -> Option<Profile> {
        let settings = self.options.autopilot.as_ref()?;
        Some(Profile { voters: settings.voters, zone: settings.zone.clone(), intent: self.roster.intent })
    }

    pub(crate) fn send_profile(&mut self, id: LinkId) {
        if let Some(profile) = self.own_profile() {
            self.send_autopilot(id, &Message::Profile(profile));
        }
    }

    /// Sends a message, unless the server at the other end is too old for it.
    pub(crate) fn send_autopilot(&mut self, id: LinkId, message: &Message) {
        if self.links.link(id).is_some_and(|link| link.feature_level >= UPGRADES) {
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
