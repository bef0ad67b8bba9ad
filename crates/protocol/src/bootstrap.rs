//! Messages that form a cluster of empty servers. All listed servers must take part.

use serde::{Deserialize, Serialize};

use crate::change::NewMember;
use crate::ids::{Address, Incarnation};
use crate::member::Configuration;

/// A message between servers before each of them has a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootstrapMessage {
    /// Requests a [`Report`](BootstrapMessage::Report).
    Probe {
        /// Address of the receiver in the sender's list.
        address: Address,
    },
    /// Answer to [`BootstrapMessage::Probe`].
    Report {
        /// The address in the [`Probe`](BootstrapMessage::Probe), echoed.
        address: Address,
        /// Data directory of the replying server.
        incarnation: Incarnation,
        /// Configuration of the replying server. `None` if its directory is empty.
        configuration: Option<Configuration>,
    },
    /// Carries the initial configuration, which is durable at the sender.
    Form {
        /// The configuration. The receiver adopts it if its own directory is empty and is named in it.
        configuration: Configuration,
    },
    /// Answer to [`BootstrapMessage::Form`]: the configuration is durable at the replying server.
    Formed {
        /// Data directory of the replying server.
        incarnation: Incarnation,
    },
    /// Requests membership for the sender, which repeats it until it has the requested role. The leader adds
    /// the server as a learner. It promotes a learner that requested a vote after its log has caught up.
    Join(NewMember),
}
