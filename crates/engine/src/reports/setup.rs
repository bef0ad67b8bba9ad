//! Reports this server's version, settings and diagnostics to clients that have the `manage` permission.

use std::collections::BTreeMap;

use atomix_protocol::LinkId;
use atomix_protocol::access::Limit;
use atomix_protocol::client::ClientResponse;
use atomix_protocol::setup::Setup;

use crate::autopilot;
use crate::connections::voter_check::NO_VERDICT;
use crate::members::presence::Presences;
use crate::node::Node;
use crate::options::Options;

/// Responds to a `Setup` request.
pub(crate) fn on_request(node: &mut Node, presences: &Presences, id: LinkId) {
    if node.links.is_unconfirmed(id) {
        return node.refuse_and_close(id, NO_VERDICT);
    }
    let mut setup = Setup::default();
    setup.version = env!("CARGO_PKG_VERSION").into();
    setup.levels = node.levels.own.clone();
    setup.differences = node.differences.list(node.now);
    setup.sides = node.differences.sides();
    setup.slow_calls = node.call_watch.list(node.now);
    setup.load = node.sampler.report(node.now);
    setup.outlooks = autopilot::outlooks(node, presences);
    setup.held_votes = autopilot::held_votes(node, presences);
    // Reserve members and non-members don't have the ACL rules, so they can't check the `manage` permission
    // and must omit the settings.
    let own = node.server().and_then(|server| node.configuration()?.member(server));
    if own.is_some() && !node.is_reserve() {
        setup.settings = shared_settings(&node.options);
    }
    // A new member may not have received the ACL rules yet either, so omit the superusers if there are no
    // rules. If the cluster really has none, nothing is lost, because the setting then has no effect.
    if node.rules().is_none() {
        setup.settings.remove("superuser");
    }
    node.respond(id, ClientResponse::Setup(setup.into()));
}

/// Returns the settings that should be the same on all servers. If they differ, the cluster's behavior
/// depends on which server is the leader.
fn shared_settings(options: &Options) -> BTreeMap<String, String> {
    let (shortest, longest) = options.raft.election_timeout;
    let mut superusers = options.superusers.clone();
    superusers.sort();
    superusers.dedup();
    let mut settings = BTreeMap::from([
        ("heartbeat".into(), format!("{:?}", options.raft.heartbeat)),
        ("election-timeout".into(), format!("{shortest:?}..{longest:?}")),
        ("lease".into(), format!("{:?}", options.raft.promise)),
        ("longest-session-timeout".into(), format!("{:?}", options.session_timeouts.1)),
        ("reader-session-timeout".into(), format!("{:?}", options.reader_session_timeout)),
        ("superuser".into(), if superusers.is_empty() { "none".into() } else { superusers.join(",") }),
    ]);
    if let Some(autopilot) = &options.autopilot {
        settings.insert("voters".into(), autopilot.voters.to_string());
        settings.insert("replace-after".into(), format!("{:?}", autopilot.replace_after));
    }
    settings.insert("cluster-name".into(), options.cluster_name.clone().unwrap_or_else(|| "not set".into()));
    // The total connection limit is left out, because it may reasonably depend on the size of each machine.
    for limit in Limit::ALL.iter().filter(|limit| **limit != Limit::AllConnections) {
        let value = options.limits.get(limit).map_or("the default".into(), u64::to_string);
        settings.insert(limit.name().into(), value);
    }
    settings
}
