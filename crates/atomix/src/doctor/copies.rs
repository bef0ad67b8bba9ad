//! Findings about members whose copies of a resource differ.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_protocol::comparison::Difference;

use super::evidence::Evidence;
use super::resources::add_first;
use super::words::time;
use super::{Finding, Severity, Subject};

/// How long a difference stays a finding after its repair.
const REMEMBERED: Duration = Duration::from_secs(24 * 3_600);

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    // Each server reports what it has found as a leader.
    let setups = evidence.members().filter_map(|(server, _)| server.setup.as_ref());
    let mut differences = Vec::from_iter(setups.flat_map(|setup| &setup.differences));
    differences.sort_by_key(|difference| (!difference.is_current, difference.age));
    let mut named = BTreeSet::new();
    differences.retain(|it| (it.is_current || it.age < REMEMBERED) && named.insert((it.member, &it.path)));
    add_first(differences.into_iter().map(|difference| finding(evidence, difference)), findings);
}

fn finding(evidence: &Evidence, difference: &Difference) -> Finding {
    let Difference { member, path, age, has_majority, is_current } = difference;
    let record =
        evidence.newest().and_then(|status| status.members.iter().find(|record| record.id == *member));
    let address = record.map(|record| format!(" ({})", record.client_address)).unwrap_or_default();
    let copy = format!("the copy of {path} at server {member}{address}");
    let (severity, problem, remedy) = match (is_current, has_majority) {
        (true, true) => (
            Severity::Critical,
            format!("{copy} differs from the majority's"),
            "the leader replaces that server's state; if this finding stays, empty its directory, and let it join again",
        ),
        (true, false) => (
            Severity::Critical,
            format!("{copy} differs from the leader's, and no majority agrees on one copy"),
            "nothing is replaced: start all voters with one version; if that does not help, make a backup from the server whose copy is right, and restore it",
        ),
        (false, _) => (
            Severity::Warning,
            format!("{copy} differed from the others {} ago", time(*age)),
            "clients may have read wrong data there: test that machine's memory, and look for a bug in the resource's code",
        ),
    };
    Finding::new(severity, Subject::DifferingCopy, &problem, remedy)
}
