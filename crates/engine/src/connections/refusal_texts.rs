//! Turns another server's reason for rejecting a handshake into a message for this server's operator.
//!
//! Some reasons tell the operator to empty a data directory without saying when that would lose data. Older versions
//! will always send them, so the receiver replaces that advice. The words that servers match on are kept.

use atomix_protocol::advice::REJOIN;

/// The maximum length, in characters, of a message from another process.
const MAX_CHARS: usize = 256;

/// The reason that a restored server gives while it waits for the listed servers to be empty. The receiver may be
/// another restored server or a member of the healthy original cluster, so the advice has to suit both.
pub(crate) const RESTORED_SEPARATELY: &str = "it was restored separately and isn't serving clients. If \
    the other servers are still a working cluster, leave them alone and start the restored server with an \
    empty directory. If you restored several servers, keep only one of the restored directories";
const _: () = assert!(RESTORED_SEPARATELY.len() <= MAX_CHARS);

/// The advice that the leader appends when it tells a server why it was removed.
pub(crate) const ADD_AGAIN: &str = "; to add it again, start it with an empty data directory";
/// The advice that any member gives to a removed server.
pub(crate) const COME_BACK: &str = ", and must join with an empty directory to come back";

/// Returns the text to show for a reason that another server sent.
pub(crate) fn for_operator(reason: &str) -> String {
    let reason: String = reason.chars().take(MAX_CHARS).collect();
    let rejoin = format!(". If you want the server to rejoin, {REJOIN}");
    reason.replacen(ADD_AGAIN, &rejoin, 1).replacen(COME_BACK, &rejoin, 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::autopilot::removal;

    #[test]
    fn the_advice_of_older_versions_is_replaced() {
        for removed in [
            "an operator has removed this member; to add it again, start it with an empty data directory",
            "server 3 is no member of configuration 9: it was removed, and must join with an empty directory to come back; with TLS, also add it with `atomix member add`; the leader is at a:1",
        ] {
            let shown = for_operator(removed);
            assert!(shown.contains(REJOIN) && shown.matches("empty").count() == 1, "{shown}");
            assert!(removal::is_reported_in(&shown), "{shown}");
        }
    }

    #[test]
    fn other_reasons_are_only_shortened() {
        assert_eq!(for_operator("that is this very server"), "that is this very server");
        assert_eq!(for_operator(&"é".repeat(1_000)).chars().count(), MAX_CHARS);
    }
}
