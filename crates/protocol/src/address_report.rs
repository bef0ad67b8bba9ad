//! The frame in which a voter tells the leader whether it can reach a member at a new address (I8).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{BootNonce, GroupId};
use crate::kinds::ADDRESS_REPORT;
use crate::{Address, ServerId};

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

impl AddressReport {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(ADDRESS_REPORT, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame, or returns `None` if it is malformed or has a different type. Any fields that a newer
    /// version appends are ignored.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        codec::later_frame(ADDRESS_REPORT, frame).map(|(report, _)| report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_an_address_report() {
        use Reach::{Confirmed, OtherServer, Pending, Unreachable, WrongCertificate};
        for (byte, reach) in (0..).zip([Pending, Confirmed, Unreachable, OtherServer, WrongCertificate]) {
            let report = AddressReport {
                server: ServerId(2),
                process: BootNonce(7),
                address: Address::new("a"),
                reach,
                uses_recorded_address: true,
            };
            let bytes = report.encode();
            assert_eq!(bytes[..], [83, 0, 0, 0, 0, 6, 0, 0, 0, 2, 7, 1, b'a', byte, 1]);
            assert!(codec::Frame::decode(&bytes).is_err());
            assert_eq!(AddressReport::decode(&bytes), Some(report));
            for end in 0..bytes.len() {
                assert_eq!(AddressReport::decode(&bytes.slice(..end)), None);
            }
        }
    }
}
