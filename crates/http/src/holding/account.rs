//! Divides a gateway's limit on sessions among its callers. The cluster enforces the resulting shares.

use atomix::resource::delegation::digest;

use crate::callers::Caller;

/// A group of callers whose sessions count toward the same limit.
///
/// Callers with the same token or certificate share an account. Anonymous callers are grouped by the
/// `program` that they report, or else by their IP address.
#[derive(Clone, Copy)]
pub(super) struct Account {
    /// A hash that identifies the account without revealing its token.
    pub(super) number: u64,
    is_anonymous: bool,
}

impl Account {
    pub(super) fn of(caller: &Caller, program: &str) -> Self {
        let identity = caller.identity();
        let is_anonymous = identity.is_empty();
        let name = match caller.address {
            _ if !is_anonymous => identity,
            Some(address) if program.is_empty() => format!("address {}", address.ip()),
            _ => format!("program {program}"),
        };
        let hash = digest(&[&caller.shared.sessions.gateway.to_le_bytes(), name.as_bytes()]);
        Account { number: u64::from_le_bytes(std::array::from_fn(|at| hash[at])), is_anonymous }
    }

    /// Returns how many of the `max` sessions this account may use, so that it can't lock other accounts out.
    ///
    /// An anonymous account gets a larger share, because it may represent all the callers behind a proxy.
    pub(super) fn share_of(self, max: usize) -> usize {
        if self.is_anonymous { max - max / 8 } else { max.div_ceil(2) }
    }
}
