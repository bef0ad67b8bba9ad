//! `atomix doctor`, which examines a cluster and prints its findings, followed by an overview.

use atomix::doctor::{BusyClient, BusyResource, Doctor, Finding, Report, ServerReport, Severity};
use atomix::parse_addresses;
use atomix_http::json::ClusterClient;
use bytesize::ByteSize;
use serde_json::{Value, json};

use crate::args;
use crate::exit::{Exit, Result, print_report};
use crate::output::clients::{elapsed, participant_json};
use crate::output::sizes::size_json;
use crate::output::table::{Table, or_dash};

/// The exit code if the most severe finding is a warning.
const WARNING: u8 = 8;
/// The exit code if there is a critical finding.
const CRITICAL: u8 = 9;

/// Runs `atomix doctor` and returns its exit code.
pub(crate) async fn run(args: &args::Doctor) -> Result<u8> {
    let cluster = &args.query.cluster;
    let servers = parse_addresses(&cluster.cluster)?;
    let mut doctor = Doctor::new(cluster.identity.transport()?, servers).timeout(cluster.timeout);
    if let Some(label) = &cluster.label {
        doctor = doctor.label(label.to_string_lossy());
    }
    if let Some(bytes) = args.large_resource {
        doctor = doctor.large_resource(bytes);
    }
    if let Some(wait) = args.long_wait {
        doctor = doctor.long_wait(wait);
    }
    if let Some(left) = args.ending_certificate {
        doctor = doctor.ending_certificate(left);
    }
    if let Some(age) = args.old_backup {
        doctor = doctor.old_backup(age);
    }
    if let Some(rate) = args.busy_client {
        doctor = doctor.busy_client(rate);
    }
    let report = doctor.examine().await?;
    print_report(args.query.json, as_json(&report), as_text(&report));
    Ok(match report.worst() {
        None | Some(Severity::Advice) => Exit::Ok as u8,
        Some(Severity::Warning) => WARNING,
        Some(Severity::Critical) => CRITICAL,
    })
}

fn as_json(report: &Report) -> Value {
    let server = |server: &ServerReport| {
        json!({
            "server": server.member.as_ref().map(|member| member.id.0),
            "address": server.address.as_str(),
            "role": role(server),
            "ready": is_ready(server),
            "version": server.setup.as_ref().map(|setup| &setup.version),
            "settings": server.setup.as_ref().map(|setup| &setup.settings),
            "named_counters": server.gauges,
        })
    };
    let client = |busy: &BusyClient| json!({ "client": ClusterClient::from(busy.client.clone()), "requests_per_second": busy.requests_per_second });
    let resource =
        |busy: &BusyResource| json!({ "path": busy.path, "requests_per_second": busy.requests_per_second });
    json!({
        "findings": Vec::from_iter(report.findings.iter().map(atomix_http::json::DoctorFinding::from)),
        "survives": report.survives,
        "servers": Vec::from_iter(report.servers.iter().map(server)),
        "largest_resources": Vec::from_iter(report.largest_resources.iter().map(size_json)),
        "busiest_sessions": Vec::from_iter(report.busiest_sessions.iter().map(super::session::as_json)),
        "busiest_clients": Vec::from_iter(report.busiest_clients.iter().map(client)),
        "busiest_resources": Vec::from_iter(report.busiest_resources.iter().map(resource)),
        "longest_waits": Vec::from_iter(report.longest_waits.iter().map(participant_json)),
    })
}

fn role(server: &ServerReport) -> &str {
    server.status.as_ref().map_or("unreachable", |status| &status.role)
}

fn is_ready(server: &ServerReport) -> bool {
    server.status.as_ref().is_ok_and(atomix::Status::is_ready)
}

fn as_text(report: &Report) -> String {
    let mut text = String::new();
    for Finding { severity, problem, remedy, .. } in &report.findings {
        text += &format!("{severity}: {problem}\n  remedy: {remedy}\n\n");
    }
    if report.findings.is_empty() {
        text += "no findings\n\n";
    }
    if let Some(failures) = report.survives {
        text += &format!("voters that may fail now: {failures}\n\n");
    }
    text + &overview(report).join("\n")
}

/// Returns the overview tables, which are printed even if there are no findings. Empty tables are omitted.
fn overview(report: &Report) -> Vec<String> {
    let mut servers =
        Table::new(["server", "address", "role", "ready", "version", "state", "memory", "disk free"]);
    for server in &report.servers {
        let bytes = |gauge| or_dash(server.gauges.get(gauge).map(|bytes| ByteSize(*bytes)));
        let version = server.setup.as_ref().map(|setup| setup.version.as_str());
        servers.mixed_row(&[
            &or_dash(server.member.as_ref().map(|member| member.id)),
            &server.address,
            &role(server),
            &if is_ready(server) { "yes" } else { "no" },
            &or_dash(version),
            &bytes("state_bytes"),
            &bytes("memory_bytes"),
            &bytes("disk_free_bytes"),
        ]);
    }
    let mut resources = Table::new(["largest resources", "kind", "entries", "size"]);
    for resource in &report.largest_resources {
        resources.mixed_row(&[&resource.path, &resource.kind, &resource.entries, &ByteSize(resource.bytes)]);
    }
    let mut sessions = Table::new(["busiest sessions", "requests/s", "client"]);
    for session in &report.busiest_sessions {
        let rate = format!("{:.1}", session.requests_per_second);
        sessions.mixed_row(&[&session.client.session, &rate, &session.client]);
    }
    let mut clients = Table::new(["requests/s", "busiest clients"]);
    for busy in &report.busiest_clients {
        clients.mixed_row(&[&busy.requests_per_second, &busy.client]);
    }
    let mut targets = Table::new(["busiest resources", "requests/s"]);
    for busy in &report.busiest_resources {
        targets.mixed_row(&[&busy.path, &busy.requests_per_second]);
    }
    let mut waits = Table::new(["longest waits", "for", "session", "client"]);
    for waiter in &report.longest_waits {
        waits.mixed_row(&[&waiter.path, &elapsed(waiter.duration), &waiter.client.session, &waiter.client]);
    }
    let tables = [
        (servers, report.servers.len()),
        (resources, report.largest_resources.len()),
        (targets, report.busiest_resources.len()),
        (clients, report.busiest_clients.len()),
        (sessions, report.busiest_sessions.len()),
        (waits, report.longest_waits.len()),
    ];
    tables.iter().filter(|(_, rows)| *rows > 0).map(|(table, _)| table.to_string()).collect()
}
