//! Tests that the numbers Atomix generates remain exact in JSON parsers that read numbers as floats. The
//! command-line tests check the actual responses of a restored cluster.

use std::time::Duration;

use atomix::QueueSettings;
use atomix_http::json::MAX_EXACT;
use serde_json::Value;

use crate::support::World;

/// Log indexes. A restore sets them to the microseconds since 2020, which stay exact until 2305.
const INDEXES: &str = "session version applied_index commit_index OpenedSession.number ClusterSessionPage.next \
    ClusterRevokedHolder.token Contender.token ElectedLeader.token /v1/cluster/revoke/{path}.token \
    /v1/cluster/session.id /v1/cluster/sessions.page ShardOwner.token";
/// Numbers that count up from zero, and amounts.
const COUNTS: &str = "grant server leader term lag total limit entries bytes commands sessions subscriptions \
    survives ready due delayed unreadable in_hand dead capacity read_micros counters gauges pid \
    burst cost RateDecision.remaining RateLimiterStatus.keys RateLimiterStatus.waiting \
    JournalPage.remaining JournalRetention.max_bytes JournalStatus.items JournalTrimmed.dropped \
    CanceledTasks.canceled TaskGroup.running TaskGroup.waiting TaskExchange.done ExchangedTasks.done \
    ClusterQueue.tasks ClusterParticipantPage.next /v1/cluster/participants.page";
/// Users' own numbers.
const DATA: &str = "if_equals estimated actual";

/// Returns whether a schema takes integers of more than 32 bits, and no text in their place.
fn is_wide(schema: &Value) -> bool {
    let kinds = &schema["type"];
    let allows =
        |kind: &str| kinds == kind || kinds.as_array().is_some_and(|all| all.iter().any(|one| one == kind));
    let has_wide_parts =
        ["items", "additionalProperties"].iter().any(|part| schema.get(part).is_some_and(is_wide));
    has_wide_parts || (allows("integer") && !allows("string") && schema["format"] != "int32")
}

/// Returns the wide fields at any depth, and the wide parameters that have no `…_text` alternative.
fn without_text(part: &Value) -> Vec<&str> {
    let properties = part["properties"].as_object().into_iter().flatten();
    let parameters = part["parameters"].as_array().into_iter().flatten();
    let mut fields = Vec::from_iter(properties.map(|(name, schema)| (name.as_str(), schema)));
    fields.extend(parameters.map(|parameter| (parameter["name"].as_str().unwrap(), &parameter["schema"])));
    let has_text = |name: &str| {
        part["parameters"].is_array()
            && fields.iter().any(|(other, _)| other.strip_suffix("_text") == Some(name))
    };
    let own = fields.iter().filter(|(name, schema)| is_wide(schema) && !has_text(name));
    let mut found = Vec::from_iter(own.map(|(name, _)| *name));
    match part {
        Value::Object(parts) => found.extend(parts.values().flat_map(without_text)),
        Value::Array(parts) => found.extend(parts.iter().flat_map(without_text)),
        _ => {}
    }
    found
}

#[tokio::test(start_paused = true)]
async fn each_described_integer_is_bounded_or_also_text() {
    let world = World::new(1).await;
    let description = world.http.get("/v1/openapi.json").await.ok();
    let bounded = Vec::from_iter([INDEXES, COUNTS, DATA].into_iter().flat_map(str::split_whitespace));
    let schemas = description["components"]["schemas"].as_object().unwrap();
    assert_eq!(without_text(&schemas["Written"]), ["version"]);
    let mut unknown = Vec::new();
    for (owner, part) in schemas.iter().chain(description["paths"].as_object().unwrap()) {
        for name in without_text(part) {
            let place = format!("{owner}.{name}");
            // `milliseconds` caps each duration.
            if !name.ends_with("_ms") && !bounded.iter().any(|known| *known == name || *known == place) {
                unknown.push(place);
            }
        }
    }
    assert!(unknown.is_empty(), "use `TaskNumber`, or list these here if they stay below 2^53: {unknown:?}");
}

#[tokio::test(start_paused = true)]
async fn endless_settings_are_exact_and_can_be_sent_back() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let settings = QueueSettings::default().patience(Duration::MAX).capacity(u64::MAX);
    let tasks = atomix.task_queue::<u8>("/t", settings).await.unwrap();
    let shown = http.get("/v1/tasks/settings/t").await.ok();
    assert_eq!([shown["patience_ms"].as_u64(), shown["capacity"].as_u64()], [Some(MAX_EXACT); 2]);
    http.put("/v1/tasks/settings/t", shown).await.ok();
    assert_eq!(tasks.inspect().await.unwrap().settings, settings);
}
