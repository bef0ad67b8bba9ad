//! The link to a leader that has fallen silent stays open during the search for the next one (S18).
//!
//! A leader with a crowd may only be busy, for example because all clients write at once. If they all made new
//! connections then, their handshakes would overload it for longer than a session timeout. So a late confirmation
//! of a keep-alive ends the search. Other frames don't: they show neither that the server still leads, nor that it
//! hears this client. A frozen leader confirms nothing, and the search takes no longer for it.

use std::mem;

use atomix_protocol::{Address, LocalTime};

use super::{SHORT_OF_FILES, Spare};
use crate::client::core::connection::LinkRole;
use crate::client::core::link::{Link, LinkStage};
use crate::client::core::{Core, Output};

impl Spare {
    pub(super) fn is_silent(&self) -> bool {
        matches!(self, Spare::Ready(link) if link.has_timed_out)
    }
}

impl Core {
    /// Leaves the main link after its timeout. In a crowd, the link takes the place of the spare to its server.
    pub(in crate::client::core) fn leave_silent_link(&mut self, now: LocalTime) {
        let Some(link) = &self.link else { return };
        // A server may keep a request to close waiting, until the link ends.
        let is_needed = link.is_bound() && link.relays == 0 && self.closing.is_none();
        let may_stay = is_needed && self.spares.open_files <= SHORT_OF_FILES;
        let voter = self.spares.voters.iter_mut().find(|voter| link.server == Some(voter.id));
        let Some(voter) = voter.filter(|voter| may_stay && voter.spare.link().is_none()) else {
            return self.leave(now, LinkRole::Main);
        };
        voter.spare =
            Spare::Ready(Link { has_timed_out: true, silent_since: link.silent_since, ..link.as_spare(now) });
        let next = self.router.failed(now);
        self.main_link_gone(now, next);
    }

    /// Returns to a silent leader that has confirmed a keep-alive, unless a later leader has announced itself.
    pub(super) fn on_late_confirmation(&mut self, now: LocalTime, position: usize, contact: u64) {
        self.contacts.confirm(contact, self.timeout);
        if self.link.as_ref().is_some_and(|link| link.was_spare) {
            return;
        }
        let Some(link) = self.spares.voters[position].spare.link() else { return };
        let leader = Address::clone(&link.to);
        let silence = now.since(link.silent_since.unwrap_or(now));
        if self.link.as_ref().is_some_and(|link| link.stage == LinkStage::Binding) {
            // This link can't become a spare: a successor may attach the session, and would announce nothing there.
            self.leave_until(now, LinkRole::Main, now);
        }
        self.take_spare(now, position);
        self.router.resumed(&leader, silence, self.timeout / 2);
        self.attach_over_spare(now);
    }

    /// Closes the silent link, because the search has ended, or because a server may lack room for the next link.
    pub(in crate::client::core) fn close_silent_link(&mut self) {
        for voter in self.spares.voters.iter_mut().filter(|voter| voter.spare.is_silent()) {
            self.outputs.extend(mem::take(&mut voter.spare).link().map(|link| Output::Close(link.id)));
        }
    }
}
