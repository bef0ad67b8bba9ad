//! The finding for an only voter that can't be reached at the address that it advertises.
//!
//! The voters normally check a new address before the leader records it, but an only voter has nobody to ask.
//! The doctor's other requests don't reveal the problem, because they fall back to any address that works.

use super::evidence::Evidence;
use super::{Doctor, Finding, Severity, Subject};
use crate::Member;

/// Which members the doctor can reach directly at their advertised addresses, if the only voter isn't among
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reachable {
    OnlyOthers,
    /// No member, which is also what a tunnel or a mapped port looks like.
    Nobody,
}

/// Returns `None` unless the cluster has an only voter that the doctor can't reach directly.
pub(super) async fn check(doctor: &Doctor, evidence: &Evidence) -> Option<Reachable> {
    let voter = only_voter(evidence)?;
    if is_reachable(doctor, voter).await {
        return None;
    }
    let other =
        evidence.members().find_map(|(server, _)| server.member.as_ref().filter(|it| it.id != voter.id));
    Some(match other {
        Some(other) if is_reachable(doctor, other).await => Reachable::OnlyOthers,
        _ => Reachable::Nobody,
    })
}

pub(super) fn examine(evidence: &Evidence) -> Option<Finding> {
    let Member { id, client_address: address, .. } = only_voter(evidence)?;
    let (severity, detail, condition) = match evidence.without_only_voter? {
        Reachable::OnlyOthers => (Severity::Warning, ", so clients of the other members can't find it", ""),
        Reachable::Nobody => {
            (Severity::Advice, " from this machine", "unless you are using a tunnel or a mapped port, ")
        }
    };
    let problem =
        format!("server {id} is the only voter and advertises {address}, but can't be reached there{detail}");
    let remedy = format!(
        "{condition}check `advertise` on server {id}, and restart that server if the address is wrong. \
         Otherwise, check DNS and firewalls"
    );
    Some(Finding::new(severity, Subject::Unreachable, &problem, &remedy))
}

fn only_voter(evidence: &Evidence) -> Option<&Member> {
    evidence.leader().filter(|_| evidence.voters().count() == 1)?.member.as_ref()
}

async fn is_reachable(doctor: &Doctor, member: &Member) -> bool {
    let status = atomix_client::status(doctor.direct.clone(), &member.client_address, doctor.timeout).await;
    status.is_ok_and(|status| status.incarnation == member.incarnation)
}
