//! The messages that servers without any data use to form a cluster from a fixed list of peers, or to join an
//! existing cluster.
//!
//! Forming a cluster this way requires every listed server to take part (I2).

use serde::{Deserialize, Serialize};

use crate::change::NewMember;
use crate::ids::{Address, Incarnation};
use crate::member::Configuration;

/// A message for forming a cluster or joining one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootstrapMessage {
    /// Asks the receiver for a [`Report`](BootstrapMessage::Report).
    Probe {
        /// The receiver's address, as it appears in the sender's list of peers.
        address: Address,
    },
    /// The response to [`BootstrapMessage::Probe`].
    Report {
        /// The address from the [`Probe`](BootstrapMessage::Probe).
        address: Address,
        /// The ID of the responding server's data directory.
        incarnation: Incarnation,
        /// The responding server's cluster configuration, or `None` if its data directory is empty.
        configuration: Option<Configuration>,
    },
    /// Distributes the initial configuration, which the sender has already stored durably.
    Form {
        /// The initial configuration. The receiver adopts it if the receiver's data directory is empty and is
        /// listed in the configuration.
        configuration: Configuration,
    },
    /// The response to [`BootstrapMessage::Form`], which confirms that the configuration was stored durably.
    Formed {
        /// The ID of the responding server's data directory.
        incarnation: Incarnation,
    },
    /// Asks the leader to add the sender to the cluster, promote it or record its new address. The sender
    /// repeats the request until it is granted.
    ///
    /// A new server that asks to be a voter is first added as a learner, and is promoted once its log has
    /// caught up.
    Join(NewMember),
}
