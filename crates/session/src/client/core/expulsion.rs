//! Handles the leader's notice that the cluster has expelled the session.

use atomix_protocol::expulsion::{Expelled, Expulsion};

use super::Core;
use crate::client::session::SessionEnd;

impl Core {
    /// Ends the session at this client, so that the program stops its work early. The client must not close
    /// the session: the program may count on its grants until the validity that it has read has passed.
    pub(super) fn on_expelled(&mut self, expelled: Expelled) {
        if self.session != Some(expelled.session) {
            return;
        }
        self.finish(match expelled.reason {
            Expulsion::RevocationIgnored => SessionEnd::RevocationIgnored,
            _ => SessionEnd::EndedByOperator,
        });
    }
}
