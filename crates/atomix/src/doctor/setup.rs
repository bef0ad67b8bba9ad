//! Findings about how the servers are set up: versions and settings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::evidence::Evidence;
use super::words::time;
use super::{Finding, ServerReport, Setup, Severity, Subject};

/// The age at which the doctor assumes that an upgrade hold was forgotten, and warns about it.
const STALE_HOLD_AGE: Duration = Duration::from_secs(7 * 86_400);

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    findings.extend(versions(evidence));
    findings.extend(hold(evidence));
    findings.extend(evidence.members().filter_map(|(server, _)| rejected_reload(server)));
    for name in keys(evidence, |setup| &setup.settings) {
        // Compare only the servers that report this setting. A reserve member, or a server that runs a
        // different version, may omit it.
        if let Some(values) =
            differences(evidence, |server| server.setup.as_ref()?.settings.get(name).cloned())
        {
            let problem = format!("the servers have different values for `{name}`: {values}");
            let remedy = "set the same value on all servers, and restart them one at a time; until then, the \
                 cluster's behavior depends on which server is the leader";
            findings.push(Finding::new(Severity::Warning, Subject::MixedSettings, &problem, remedy));
        }
    }
}

fn versions(evidence: &Evidence) -> Option<Finding> {
    let release = |server: &ServerReport| server.setup.as_ref().map(|setup| setup.version.clone());
    let problem = if let Some(releases) = differences(evidence, release) {
        format!("the servers are running different versions: {releases}")
    } else {
        // Applications that use the same version of Atomix can still differ in their custom resources.
        let mut kinds = Vec::from_iter(keys(evidence, |setup| &setup.levels));
        // Sort real resource types first. The list also has entries in parentheses that aren't resource
        // types, and a difference in one of those is harder for an operator to interpret.
        kinds.sort_by_key(|kind| kind.starts_with('('));
        kinds.into_iter().find_map(|kind| {
            let level = |server: &ServerReport| {
                let level = server.setup.as_ref()?.levels.get(kind);
                Some(level.map_or("unknown".into(), |level| format!("level {level}")))
            };
            Some(format!(
                "the servers are running different builds of the application; `{kind}` is {}",
                differences(evidence, level)?
            ))
        })?
    };
    let remedy = "bring all servers, including reserve members, to the same version, one at a time; once the \
        leader runs the new version, `atomix upgrade status` shows which features are still disabled";
    Some(Finding::new(Severity::Warning, Subject::MixedVersions, &problem, remedy))
}

fn rejected_reload(server: &ServerReport) -> Option<Finding> {
    let problem =
        format!("{} rejected its settings at the last reload, so it may fail to start again", server.address);
    let remedy = "don't restart the server yet. Find the reason after `SIGHUP` in its log, fix the \
        settings or the files that they name, and reload again";
    let is_rejected = server.gauge("reload_rejected") == Some(1);
    is_rejected.then(|| Finding::new(Severity::Warning, Subject::Notice, &problem, remedy))
}

fn hold(evidence: &Evidence) -> Option<Finding> {
    let leader = evidence.leader().filter(|leader| leader.gauge("upgrade_held") == Some(1))?;
    Some(hold_of_age(Duration::from_secs(leader.gauge("upgrade_held_seconds")?)))
}

fn hold_of_age(age: Duration) -> Finding {
    let severity = if age < STALE_HOLD_AGE { Severity::Advice } else { Severity::Warning };
    let problem = format!(
        "upgrades have been held for {}, so the features of newer versions remain disabled",
        time(age)
    );
    let remedy = "once all servers run the new version and you no longer need to roll back, run `atomix \
        upgrade finish`; `atomix upgrade status` shows what that will enable";
    Finding::new(severity, Subject::HeldUpgrade, &problem, remedy)
}

/// Returns the keys of one of the maps in `Setup`, combined over all members.
fn keys<'a, T: 'a>(
    evidence: &'a Evidence,
    table: fn(&Setup) -> &BTreeMap<String, T>,
) -> BTreeSet<&'a String> {
    let setups = evidence.members().filter_map(|(server, _)| server.setup.as_ref());
    setups.flat_map(|setup| table(setup).keys()).collect()
}

/// Describes which members report which `value`. Returns `None` if all members that report a value agree.
fn differences(evidence: &Evidence, value: impl Fn(&ServerReport) -> Option<String>) -> Option<String> {
    let mut servers: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (server, _) in evidence.members() {
        if let Some(value) = value(server) {
            servers.entry(value).or_default().push(server.address.as_str());
        }
    }
    let groups = servers.iter().map(|(value, servers)| format!("{value} at {}", servers.join(", ")));
    (servers.len() > 1).then(|| groups.collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_counts_as_forgotten_after_a_week() {
        let severity = |days: u64| hold_of_age(Duration::from_secs(days * 86_400)).severity;
        assert_eq!([6, 7].map(severity), [Severity::Advice, Severity::Warning]);
    }
}
