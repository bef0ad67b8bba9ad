//! Findings about resources whose copies have diverged between members.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_protocol::ServerId;
use atomix_protocol::comparison::Difference;

use super::evidence::Evidence;
use super::resources::add_first;
use super::words::time;
use super::{Finding, Severity, Subject};

/// How long the doctor keeps reporting a divergence that is no longer current.
const FINDING_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

const REPAIR: &str = "don't empty any server's data directory until you know which copy is correct, and \
     don't assume that the majority is right. (1) Back up each copy with `atomix backup FILE --cluster \
     ADDRESS`, passing only that server's address. (2) Compare the backups to find the correct copy. (3) \
     Make the server with that copy the leader by running `atomix member transfer ADDRESS`. If members \
     have priorities, give that server the highest priority instead, with `atomix member add ADDRESS \
     --priority NUMBER`. (4) While that server is the leader, restart each server whose copy differs, \
     using an empty directory and `--join` in place of `--bootstrap`. Restart them one at a time, and \
     only while all the others are ready. (5) Run `atomix doctor` again";

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    // Collect from all members, because each server only reports what it found while it was the leader.
    let mut differences = Vec::new();
    for setup in evidence.members().filter_map(|(server, _)| server.setup.as_ref()) {
        for difference in setup.differences.iter().filter(|it| it.is_current || it.age < FINDING_LIFETIME) {
            differences.push((difference, setup.sides.get(&difference.path).map(Vec::as_slice)));
        }
    }
    differences.sort_by_key(|(difference, _)| (!difference.is_current, difference.age));
    // Report each resource once, using `sides`, which groups the members whose copies are identical. If a
    // server didn't provide these groups, report each diverged member separately.
    let mut named = BTreeSet::new();
    differences.retain(|&(it, sides)| named.insert((&it.path, sides.is_none().then_some(it.member))));
    add_first(
        differences.into_iter().map(|(difference, sides)| finding(evidence, difference, sides)),
        findings,
    );
}

fn finding(evidence: &Evidence, difference: &Difference, sides: Option<&[Vec<ServerId>]>) -> Finding {
    let Difference { member, path, age, has_majority, is_current } = difference;
    let sides = match sides {
        Some(sides) => Vec::from_iter(sides.iter().map(|side| names(evidence, side))).join("; another on "),
        None => format!("{}; another on other servers", names(evidence, &[*member])),
    };
    if *is_current {
        let majority = if *has_majority { "" } else { ", and no majority agrees" };
        let problem = format!("the copies of {path} differ{majority}: one version is on {sides}");
        return Finding::new(Severity::Critical, Subject::DifferingCopy, &problem, REPAIR);
    }
    let problem = format!("the copies of {path} differed {} ago: one version was on {sides}", time(*age));
    let remedy = "clients may have read incorrect data, so check the resource's contents; to find the \
         cause, look for a bug in the resource's code, and test the memory of the machines that had an \
         incorrect copy";
    Finding::new(Severity::Warning, Subject::DifferingCopy, &problem, remedy)
}

fn names(evidence: &Evidence, side: &[ServerId]) -> String {
    let name = |member: &ServerId| {
        let record =
            evidence.newest().and_then(|status| status.members.iter().find(|record| record.id == *member));
        let address = record.map(|record| format!(" ({})", record.client_address)).unwrap_or_default();
        format!("server {member}{address}")
    };
    Vec::from_iter(side.iter().map(name)).join(" and ")
}
