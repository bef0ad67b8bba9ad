//! The messages that explain why a server or client of an unsupported version was rejected (I5).
//!
//! Older servers show at most 256 characters of a rejection, and a status notice is split at `"; "`.

use alloc::format;
use alloc::string::String;

use crate::feature::Release;
use crate::handshake::{Hello, OLDEST_LEVEL};

const OWN: &str = env!("CARGO_PKG_VERSION");

fn oldest() -> &'static str {
    Release::at_level(OLDEST_LEVEL).version
}

/// Explains why the server that sent `hello` was rejected.
#[must_use]
pub fn server(hello: &Hello) -> String {
    let (theirs, oldest) = (Release::at_level(hello.feature_level).version, oldest());
    format!(
        "Atomix {theirs} is too old for {OWN}, which needs {oldest} or later. First upgrade the older servers \
         to {oldest}, as the manual's Upgrades page describes. Or stop all servers and start them on {OWN}, \
         but that loses the data on ephemeral disks"
    )
}

/// Explains why the client that sent `hello` was rejected.
#[must_use]
pub fn client(hello: &Hello) -> String {
    let (theirs, oldest) = (Release::at_level(hello.feature_level).version, oldest());
    format!(
        "the client uses Atomix {theirs}, but the server runs {OWN}, which needs {oldest} or later. Upgrade \
         the client"
    )
}

/// Describes a server that closed the connection without a handshake. Servers before 0.1.4 do that when a
/// client asks for their cluster name, so the client never learns their version.
#[must_use]
pub fn silent_server() -> String {
    let oldest = oldest();
    format!(
        "the server closed the connection without a handshake. If it runs a version before 0.1.4, upgrade \
         it first, because Atomix {OWN} needs {oldest} or later"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::BootNonce;

    #[test]
    fn a_rejection_names_both_versions_and_fits_older_servers() {
        for (patch, feature_level) in [1, 3, 5, 6, 7, 8, 9].into_iter().enumerate() {
            let version = &*format!("0.1.{patch}");
            let hello = Hello { feature_level, ..Hello::of_client(None, BootNonce(0)) };
            assert!(hello.is_too_old());
            for text in [server(&hello), client(&hello)] {
                assert!([version, OWN, "0.2.0 or later"].iter().all(|part| text.contains(part)), "{text}");
                assert!(text.len() <= 256 && !text.contains("; "), "{text}");
            }
        }
    }
}
