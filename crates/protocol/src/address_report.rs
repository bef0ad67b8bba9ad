//! The frame in which a voter tells the leader whether it can reach a member at a new address (I8).

use serde::{Deserialize, Serialize};

use crate::ids::{Address, BootNonce, ServerId};

/// The result of trying to reach a member at an address. The order of the variants is part of the wire
/// format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    /// There is no result yet, or the member hasn't responded there often enough.
    Pending,
    /// The member responded there several times in a row.
    Confirmed,
    /// The connection failed, or no Atomix server responded.
    Unreachable,
    /// A different process responded.
    OtherServer,
    /// The member's certificate isn't valid for the address.
    WrongCertificate,
}

/// The result of a voter's attempts to reach a member at the address that the member now advertises.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressReport {
    /// The ID of the member whose address was checked.
    pub server: ServerId,
    /// Identifies the member's process. The report applies only to this process, not to any other that uses
    /// the same data directory.
    pub process: BootNonce,
    /// The address that the member advertises.
    pub address: Address,
    /// What the voter found at that address.
    pub reach: Reach,
    /// Whether the voter is currently connected to that process at the address that the cluster configuration
    /// lists for it.
    pub uses_recorded_address: bool,
}
