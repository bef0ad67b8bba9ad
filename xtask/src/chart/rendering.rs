//! Tests what the chart renders, both for a new installation and against a simulated existing one.
//!
//! The tests render a copy of the chart in which `atomix.live` reads from `global.live` instead of from a
//! Kubernetes cluster.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use super::{FOLDER, helm};
use crate::copy;
use crate::task::root;

const LOOKUP: &str = "lookup (index . 1) (index . 2) (first .).Release.Namespace (last .)";
const SIMULATED_LOOKUP: &str =
    r#"dig "live" (index . 2) (last .) dict ((first .).Values.global | default dict)"#;

/// Collects all objects by kind on one line of JSON, so that the tests need no YAML parser.
const AS_JSON: &str = r#"
{{- $objects := dict }}
{{- range list "servers" "backup" "http" "serviceaccount" }}
{{- range include (printf "%s/%s.yaml" $.Template.BasePath .) $ | splitList "\n---" }}
{{- with fromYaml . }}{{ $_ := set $objects .kind . }}{{ end }}
{{- end }}
{{- end }}
objects: {{ toJson $objects }}
"#;

/// Returns the rendered objects by kind, or Helm's error message.
fn try_render(values: &Value) -> Result<Value, String> {
    static COPIES: AtomicUsize = AtomicUsize::new(0);
    let name = format!("atomix-chart-{}-{}", std::process::id(), COPIES.fetch_add(1, Ordering::Relaxed));
    let folder = std::env::temp_dir().join(name);

    let mut chart = copy::read(&root().join(FOLDER).join("chart")).unwrap();
    let live = String::from_utf8(chart["templates/_live.tpl"].clone()).unwrap();
    assert!(live.contains(LOOKUP));
    chart.insert("templates/_live.tpl".into(), live.replace(LOOKUP, SIMULATED_LOOKUP).into());
    chart.insert("templates/json.yaml".into(), AS_JSON.into());
    chart.insert("given.json".into(), values.to_string().into());
    copy::write(&folder, &chart).unwrap();

    let mut command = helm(&["template", "atomix", ".", "-f=given.json", "--show-only=templates/json.yaml"]);
    let version = values["global"]["kubernetes"].as_str().unwrap_or("1.34.0");
    command.args(["--kube-version", version]);
    let output = command.current_dir(&folder).output().unwrap();
    fs::remove_dir_all(folder).unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    match printed.split_once("objects: ") {
        Some((_, objects)) => Ok(serde_json::from_str(objects).unwrap()),
        None => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

fn render(values: &Value) -> Value {
    try_render(values).unwrap()
}

fn server_pod(objects: &Value) -> &Value {
    &objects["StatefulSet"]["spec"]["template"]["spec"]
}

/// Returns the values of a pod's environment variable. A correct pod has at most one.
fn variable<'a>(pod: &'a Value, name: &str) -> Vec<&'a Value> {
    let all = pod["containers"][0]["env"].as_array().unwrap();
    all.iter().filter(|variable| variable["name"] == name).map(|variable| &variable["value"]).collect()
}

/// Adds an existing installation to `values`. `pods` has a letter for each pod: `R` if it is ready, `d` if it
/// is down, `s` if it is ready but stopping, `u` if it is running but unready, and `-` if it is missing.
fn upgrade(installed: &Value, pods: &str, mut values: Value) -> Value {
    let mut live = json!({
        "Service": {"atomix": installed["Service"]},
        "StatefulSet": {"atomix": installed["StatefulSet"]},
        "PodDisruptionBudget": {"atomix": {"status": {"currentHealthy": pods.matches('R').count()}}},
    });
    live["StatefulSet"]["atomix"]["spec"]["replicas"] = json!(pods.len());
    live["StatefulSet"]["atomix"]["status"] = json!({"readyReplicas": pods.matches(['R', 's']).count()});
    for (ordinal, state) in pods.char_indices().filter(|(_, state)| *state != '-') {
        let status = if "du".contains(state) { "False" } else { "True" };
        let container = if state == 'd' { "waiting" } else { "running" };
        live["Pod"][format!("atomix-{ordinal}")] = json!({
            "metadata": {"deletionTimestamp": if state == 's' { "2026-01-01T00:00:00Z" } else { "" }},
            "status": {
                "conditions": [{"type": "Ready", "status": status}],
                "containerStatuses": [{"name": "atomix", "state": {container: {}}}],
            },
        });
    }
    values["global"]["live"] = live;
    values
}

/// Returns whether each server needs its own node, and whether it must or only should spread over zones.
fn placement(objects: &Value) -> (bool, &str) {
    let pod = server_pod(objects);
    let zones = pod["topologySpreadConstraints"][0]["whenUnsatisfiable"].as_str().unwrap_or("none");
    (pod["affinity"]["podAntiAffinity"].is_object(), zones)
}

#[test]
#[ignore = "needs helm"]
fn new_servers_get_separate_nodes_and_existing_ones_keep_their_placement() {
    let new = render(&json!({}));
    assert_eq!(placement(&new), (true, "ScheduleAnyway"));
    assert_eq!(placement(&render(&json!({"spreadOver": ["rack"]}))), (true, "DoNotSchedule"));
    assert_eq!(placement(&render(&json!({"spreadOver": []}))), (false, "none"));
    let trial = render(&json!({"placement": "shared"}));
    assert_eq!(placement(&trial), (false, "ScheduleAnyway"));

    let mut released = new.clone();
    released["Service"]["metadata"]["annotations"] = json!({});
    for (mut installed, expected) in [
        (new, (true, "ScheduleAnyway")),
        (trial, (false, "ScheduleAnyway")),
        (released, (false, "DoNotSchedule")),
    ] {
        for _ in 0..2 {
            installed = render(&upgrade(&installed, "RRR", json!({})));
            assert_eq!(placement(&installed), expected);
        }
        assert!(placement(&render(&upgrade(&installed, "RRR", json!({"placement": "separate"})))).0);
    }
}

#[test]
#[ignore = "needs helm"]
fn an_upgrade_never_stops_a_server_while_another_is_down() {
    let check = |installed: &Value, pods: &str, values: Value, is_allowed: bool| match try_render(&upgrade(
        installed,
        pods,
        values.clone(),
    )) {
        Ok(_) => assert!(is_allowed, "{pods} accepts {values}"),
        Err(error) => assert!(!is_allowed && error.contains("would stop"), "{pods}, {values}: {error}"),
    };
    let installed = render(&json!({}));
    for pods in ["dRR", "RdR", "sRR", "-RR"] {
        check(&installed, pods, json!({"cpu": 1}), false);
    }
    for pods in ["RRR", "RRd", "ddd"] {
        check(&installed, pods, json!({"cpu": 1}), true);
    }
    for (pods, is_allowed) in
        [("Ruu", false), ("uuu", false), ("RRu", true), ("Rud", false), ("Rdd", true), ("ddd", true)]
    {
        let on = |version| json!({"cpu": 1, "global": {"kubernetes": version}});
        check(&installed, pods, on("1.36.2"), true);
        check(&installed, pods, on("v1.37.0-gke.1"), is_allowed);
    }
    check(&installed, "uuu", json!({"global": {"kubernetes": "1.37.0"}}), true);
    check(&installed, "dRR", json!({"backup": {"enabled": true}}), true);
    check(&installed, "dRR", json!({"replicas": 4}), true);
    check(&installed, "dRR", json!({"replicas": 0}), true);
    check(&installed, "dRRR", json!({"replicas": 3}), false);
    check(&installed, "RRRd", json!({"replicas": 3}), true);
    check(&installed, "dRR", json!({"cpu": 1, "allowUnsafeRollout": true}), true);
    check(&installed, "dRR", json!({"maintenance": true}), true);
    check(&render(&json!({"maintenance": true})), "dRR", json!({}), true);

    let mut edited = installed.clone();
    edited["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]["image"] = json!("other");
    check(&edited, "dRR", json!({}), false);
    edited["StatefulSet"]["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    check(&edited, "dRR", json!({}), true);
}

#[test]
#[ignore = "needs helm"]
fn two_clusters_in_one_release_have_different_jobs() {
    let folder = std::env::temp_dir().join(format!("atomix-parent-chart-{}", std::process::id()));
    let chart = copy::read(&root().join(FOLDER).join("chart")).unwrap();
    copy::write(&folder.join("charts/atomix"), &chart).unwrap();
    let twins = ["first", "second"].map(|alias| json!({"name": "atomix", "version": "*", "alias": alias}));
    let parent = json!({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": twins});
    fs::write(folder.join("Chart.yaml"), parent.to_string()).unwrap();
    let values =
        "--set=first.monitoring.enabled=true,second.monitoring.enabled=true,second.nameOverride=jobs";
    let output = helm(&["template", "shop", ".", "-n=prod", values]).current_dir(&folder).output().unwrap();
    fs::remove_dir_all(folder).unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    for job in ["atomix/prod/shop", "atomix/prod/shop/shop-jobs"] {
        assert_eq!(printed.matches(&format!("replacement: {job} ")).count(), 1, "{job} in {printed}");
    }
}

#[test]
#[ignore = "needs helm"]
fn the_quota_is_a_third_of_the_memory_limit() {
    for (values, request, quota) in [
        (json!({"memory": "1.5Gi"}), "1.5Gi", "512Mi"),
        (json!({"memory": "2G"}), "2G", "635Mi"),
        (json!({"resources": {"limits": {"memory": "768Mi"}}}), "768Mi", "256Mi"),
        (json!({"resources": {"requests": {"memory": "6Gi"}}}), "6Gi", "2048Mi"),
        (json!({"resources": {"requests": {"memory": "1Gi"}}}), "1Gi", "1024Mi"),
        (json!({"settings": {"max-state-memory": "0.5GiB"}}), "3Gi", "536870912"),
    ] {
        let objects = render(&values);
        let pod = server_pod(&objects);
        assert_eq!(pod["containers"][0]["resources"]["requests"]["memory"], request, "{values}");
        assert_eq!(variable(pod, "ATOMIX_MAX_STATE_MEMORY"), [quota], "{values}");
    }
}

#[test]
#[ignore = "needs helm"]
fn customizations_reach_the_pods_but_not_the_immutable_fields() {
    let objects = render(&json!({
        "commonLabels": {"team": "a"}, "podLabels": {"tier": 1}, "priorityClassName": "high",
        "serviceAccount": {"create": true}, "extraEnv": [{"name": "ATOMIX_VOTERS", "value": 1}],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {}}},
        "backup": {"enabled": true, "token": {"secret": "job"}},
    }));
    let (spec, plain) = (&objects["StatefulSet"]["spec"], render(&json!({})));
    for field in ["selector", "serviceName", "volumeClaimTemplates"] {
        assert_eq!(spec[field], plain["StatefulSet"]["spec"][field]);
    }
    let job = &objects["CronJob"]["spec"]["jobTemplate"]["spec"]["template"];
    for (pod, name) in [(&spec["template"], "atomix"), (job, "atomix-backup")] {
        assert_eq!(
            pod["metadata"]["labels"],
            json!({"app.kubernetes.io/name": name, "team": "a", "tier": "1"})
        );
        assert_eq!(pod["spec"]["serviceAccountName"], objects["ServiceAccount"]["metadata"]["name"]);
        // Without the deprecated field, Kubernetes would keep the account in the pods after a rollback.
        assert_eq!(pod["spec"]["serviceAccount"], pod["spec"]["serviceAccountName"]);
        assert!(pod["spec"]["affinity"]["nodeAffinity"].is_object());
    }
    assert!(placement(&objects).0);
    assert_eq!(server_pod(&objects)["priorityClassName"], "high");
    assert_eq!(variable(server_pod(&objects), "ATOMIX_VOTERS"), ["1"]);
    assert_eq!(variable(&job["spec"], "ATOMIX_TOKEN_FILE"), ["/etc/atomix/token/token"]);
    assert_eq!(render(&json!({"nameOverride": "locks"}))["Service"]["metadata"]["name"], "atomix-locks");
}

#[test]
#[ignore = "needs helm"]
fn servers_issue_their_certificates_only_with_the_key_of_the_ca() {
    for (values, expected) in [
        (json!({}), "ATOMIX_TLS_CERT"),
        (json!({"tls": {"caKey": "ca.key"}}), "ATOMIX_TLS_CA_KEY"),
        // The values of an earlier chart have no `caKey`.
        (json!({"tls": {"caKey": null}}), "ATOMIX_TLS_CERT"),
        (json!({"tls": {"enabled": false}}), "ATOMIX_INSECURE"),
    ] {
        let objects = render(&values);
        let mut set = vec!["ATOMIX_TLS_CA_KEY", "ATOMIX_TLS_CERT", "ATOMIX_INSECURE"];
        set.retain(|name| !variable(server_pod(&objects), name).is_empty());
        assert_eq!(set, [expected], "{values}");
    }
    let own_tls =
        json!({"tls": {"enabled": false}, "extraEnv": [{"name": "ATOMIX_REQUIRE_AUTH", "value": "true"}]});
    assert!(variable(server_pod(&render(&own_tls)), "ATOMIX_INSECURE").is_empty());
    let objects =
        render(&json!({"tls": {"caKey": "ca.key"}, "settings": {"http-host": ["a.example", "b.example"]}}));
    let hosts = variable(server_pod(&objects), "ATOMIX_HTTP_HOST")[0].as_str().unwrap();
    assert!(hosts.contains(",atomix.$(NS).svc,") && hosts.ends_with(",a.example,b.example"), "{hosts}");
}

#[test]
#[ignore = "needs helm"]
fn values_that_would_break_the_servers_are_rejected() {
    for (values, message) in [
        (json!({"memory": "512m"}), "too small"),
        (
            json!({"tls": {"caKey": "ca.key"}, "extraEnv": [{"name": "ATOMIX_HTTP_HOST", "value": "a"}]}),
            "settings.http-host",
        ),
        (json!({"memory": "3 GB"}), "not a valid amount"),
        (json!({"fullnameOverride": "a.b"}), "can't be used as a name"),
        (json!({"podLabels": {"app.kubernetes.io/name": "other"}}), "finds its pods by that label"),
        (json!({"extraEnv": [{"name": "POD", "value": "other"}]}), "can't set POD"),
    ] {
        let error = try_render(&values).unwrap_err();
        assert!(error.contains(message), "{values}: {error}");
    }
}
