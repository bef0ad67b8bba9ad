//! The client's side of the handshake (I5). The client doesn't use a server until it has accepted that
//! server's handshake.

use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, MAGIC, RefusalReason, Role, VERSIONS};
use atomix_protocol::{BootNonce, ClusterId, GroupId};

/// The client's verdict on a server's response to the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandshakeOutcome {
    /// The server belongs to the expected cluster, or the client doesn't expect a particular cluster yet.
    Accepted { cluster: Option<ClusterId> },
    /// The server belongs to a different cluster.
    Foreign,
    /// The client can't use this server for another reason. For example, the server rejected the client,
    /// speaks an incompatible protocol, or hasn't joined a cluster yet.
    Rejected,
}

/// Returns the handshake that the client sends to a server. The core passes `Options::attempt` as `nonce`.
pub(super) fn hello(cluster: Option<ClusterId>, nonce: u64) -> Frame {
    Frame::Hello(Hello::of_client(cluster, BootNonce(nonce)))
}

/// Evaluates a server's response to the handshake. `cluster` is the expected cluster, if there is one.
pub(super) fn evaluate(frame: &Frame, cluster: Option<ClusterId>) -> HandshakeOutcome {
    match frame {
        Frame::Hello(hello) => evaluate_hello(hello, cluster),
        // A server can only detect a cluster mismatch if the client's handshake named a cluster.
        Frame::Refusal(refusal) if refusal.reason == RefusalReason::ForeignCluster && cluster.is_some() => {
            HandshakeOutcome::Foreign
        }
        _ => HandshakeOutcome::Rejected,
    }
}

fn evaluate_hello(hello: &Hello, cluster: Option<ClusterId>) -> HandshakeOutcome {
    let versions_overlap = hello.versions.0 <= VERSIONS.1 && VERSIONS.0 <= hello.versions.1;
    let speaks_protocol = hello.magic == MAGIC && versions_overlap;
    let serves_clients = hello.role == Role::Server && hello.group == GroupId::DEFAULT;
    if !speaks_protocol || !serves_clients || hello.is_too_old() {
        return HandshakeOutcome::Rejected;
    }
    match (cluster, hello.cluster) {
        (Some(expected), Some(found)) if expected != found => HandshakeOutcome::Foreign,
        // A server without a cluster may still join the expected one, so it doesn't count as foreign.
        (Some(_), None) => HandshakeOutcome::Rejected,
        (_, cluster) => HandshakeOutcome::Accepted { cluster },
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::handshake::{OLDEST_LEVEL, Refusal};

    use super::*;

    const OURS: ClusterId = ClusterId(1);
    const THEIRS: ClusterId = ClusterId(2);

    fn check(expected: HandshakeOutcome, wanted: Option<ClusterId>, change: impl FnOnce(&mut Hello)) {
        let Frame::Hello(mut hello) = hello(Some(OURS), 1) else { panic!("a hello") };
        hello.role = Role::Server;
        change(&mut hello);
        assert_eq!(
            evaluate(&Frame::Hello(hello.clone()), wanted),
            expected,
            "{hello:?} to a client that expects {wanted:?}"
        );
    }

    #[test]
    fn i5_the_first_frame_is_judged() {
        let accepted = |cluster| HandshakeOutcome::Accepted { cluster };
        check(accepted(Some(OURS)), Some(OURS), |_| ());
        check(accepted(Some(OURS)), None, |_| ());
        check(accepted(None), None, |hello| hello.cluster = None);
        check(accepted(Some(OURS)), None, |hello| hello.feature_level = OLDEST_LEVEL);
        check(HandshakeOutcome::Rejected, None, |hello| hello.feature_level = OLDEST_LEVEL - 1);
        check(HandshakeOutcome::Rejected, Some(OURS), |hello| hello.cluster = None);
        check(HandshakeOutcome::Foreign, Some(THEIRS), |_| ());
        check(HandshakeOutcome::Rejected, Some(THEIRS), |hello| hello.magic = 0);
        check(HandshakeOutcome::Rejected, None, |hello| hello.role = Role::Peer);
        check(HandshakeOutcome::Rejected, None, |hello| hello.group = GroupId(1));
        check(HandshakeOutcome::Rejected, None, |hello| hello.versions = (VERSIONS.1 + 1, VERSIONS.1 + 2));
        check(accepted(Some(OURS)), None, |hello| hello.versions = (0, u16::MAX));
    }

    #[test]
    fn i5_refusals_and_strangers() {
        let refusal = |reason| Frame::Refusal(Refusal { reason, detail: String::new() });
        let foreign = refusal(RefusalReason::ForeignCluster);
        assert_eq!(evaluate(&foreign, Some(OURS)), HandshakeOutcome::Foreign);
        assert_eq!(evaluate(&foreign, None), HandshakeOutcome::Rejected);
        assert_eq!(evaluate(&refusal(RefusalReason::Busy), Some(OURS)), HandshakeOutcome::Rejected);
        assert_eq!(evaluate(&Frame::Ping(1), None), HandshakeOutcome::Rejected);
    }
}
