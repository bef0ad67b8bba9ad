//! Handles the leader's notice that the cluster is forcibly ending the session (L19).

use atomix_protocol::expulsion::{Expelled, Expulsion};

use super::Core;
use crate::client::session::SessionEnd;

impl Core {
    /// Ends the session locally, so that the application stops its work early.
    ///
    /// The client must not ask the cluster to close the session. That would release its locks immediately,
    /// while the application may still rely on them until the end of a validity that it read earlier.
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
