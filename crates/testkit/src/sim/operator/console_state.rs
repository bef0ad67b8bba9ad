//! The state of the operator's console, which is an extra node that sends management requests to servers.

use atomix_protocol::change::Change;
use atomix_protocol::client::ManageAction;
use atomix_protocol::{LinkId, Term};

use crate::sim::devices::network::Node;
use crate::sim::run::settings::Time;

/// State of the console.
#[derive(Debug, Default)]
pub(crate) struct Console {
    pub(crate) links: u64,
    pub(crate) asking: Option<ConsoleRequest>,
    /// The change in progress when all faults ended. A leader may have received it without handling it.
    pub(crate) late: Option<Change>,
    /// One element for each requested change that may have been carried out, or may still be.
    pub(crate) open: Vec<Change>,
    refused: Vec<Change>,
}

#[derive(Debug)]
pub(crate) struct ConsoleRequest {
    /// Each request has its own connection. The number of the connection is also the ticket.
    pub(crate) link: LinkId,
    pub(crate) server: Node,
    pub(crate) action: ManageAction,
    pub(crate) since: Time,
    pub(crate) redirections: u32,
    /// Term of the server at the time of the request.
    pub(crate) term: Term,
}

impl Console {
    /// The leader has refused one request for this change.
    pub(crate) fn refused(&mut self, change: &Change) {
        if let Some(at) = self.open.iter().position(|open| open == change) {
            self.refused.push(self.open.remove(at));
        }
    }

    /// Changes whose every request was refused.
    pub(crate) fn refused_for_good(&self) -> impl Iterator<Item = &Change> {
        self.refused.iter().filter(|change| !self.open.contains(change))
    }
}
