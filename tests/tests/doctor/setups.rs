//! Tests the doctor's findings about versions, settings, certificates and permissions.

use std::sync::Arc;
use std::time::Duration;

use atomix::doctor::Severity::{Critical, Warning};
use atomix::doctor::{Doctor, Subject};
use atomix::tls::{Authority, Validity};
use atomix::{Cluster, Credentials, Error, Limit, Right};
use atomix_tests::ClusterExt as _;

use super::Test;
use super::faults::Route;
use super::servers::{Servers, report_of, says};
use super::state::Fragile;

/// The address of the first server in virtual time.
const SERVER: &str = "127.0.0.1:8701";

#[tokio::test(start_paused = true)]
async fn servers_differ_in_program_and_settings() {
    let servers = Servers::with(3, |server, builder| match server {
        0 => builder.registry(|registry| registry.with::<Fragile>()),
        1 => builder.heartbeat(Duration::from_millis(40)),
        // This limit may follow the size of a machine.
        _ => builder.limit(Limit::AllConnections, 500).limit(Limit::Sessions, 99),
    })
    .await;
    let settings = (Warning, Subject::MixedSettings);
    let report = report_of(&servers.doctor(), &[(Warning, Subject::MixedVersions), settings, settings]).await;
    says(
        &report.findings[0],
        "different builds of the application; `test/fragile` is level 1 at 127.0.0.1:8701",
        "upgrade",
    );
    says(
        &report.findings[1],
        "`heartbeat`: 40ms at 127.0.0.1:8702; 50ms at 127.0.0.1:8701, 127.0.0.1:8703",
        "the same value",
    );
    says(&report.findings[2], "`max-client-sessions`: 99 at 127.0.0.1:8703", "the same value");
}

#[tokio::test(start_paused = true)]
async fn a_server_of_an_earlier_release_is_named_and_is_not_taken_for_healthy() {
    let servers = Servers::start(3).await;
    let route =
        Route { network: servers.cluster.transport(), earlier: Some("127.0.0.1:8702"), is_tunnel: false };
    let doctor = Doctor::new(Arc::new(route), servers.cluster.addresses()).host(servers.cluster.host());
    let report = doctor.examine().await.expect("a report");
    let is_named = |finding: &atomix::doctor::Finding| {
        finding.problem.contains("127.0.0.1:8702") && finding.problem.contains("Atomix 0.1.6 is too old")
    };
    assert!(report.findings.iter().any(is_named), "{:#?}", report.findings);
}

/// Starts a server with TLS. Returns it, and a function that returns the doctor of a client.
async fn with_tls(
    ca_days: u32,
    own_days: u32,
) -> Test<(Cluster, Authority, impl Fn(&Authority, &str) -> Doctor)> {
    let authority = Authority::new("test", Validity::days(ca_days))?;
    let files = authority.server(&[SERVER], Validity::days(own_days))?.files();
    let cluster = Cluster::dev(1).configure(move |_, server| server.tls(files.clone())).await?;
    let (network, host) = (cluster.transport(), cluster.host());
    let doctor = move |authority: &Authority, name: &str| {
        let files = authority.client(name, Validity::days(1)).expect("a certificate").files();
        let transport = Credentials::new().over(network.clone()).tls(files).transport();
        Doctor::new(transport.expect("a transport"), SERVER).host(host.clone())
    };
    Ok((cluster, authority, doctor))
}

#[tokio::test(start_paused = true)]
async fn a_certificate_that_ends_soon_is_a_finding_until_it_is_renewed() -> Test {
    let (cluster, authority, doctor) = with_tls(365, 1).await?;
    let doctor = doctor(&authority, "operator");
    let report = report_of(&doctor, &[(Critical, Subject::Certificate)]).await;
    says(&report.findings[0], "the chain used by 127.0.0.1:8701 expires in", "`atomix cert server`");
    // Certificates that are renewed every few hours need a lower threshold.
    report_of(&doctor.clone().ending_certificate(Duration::from_secs(3_600)), &[]).await;
    cluster.running(0).replace_tls(authority.server(&[SERVER], Validity::days(90))?.files()).await?;
    report_of(&doctor, &[]).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_ca_counts_too() -> Test {
    let (_cluster, authority, doctor) = with_tls(10, 365).await?;
    let report = report_of(&doctor(&authority, "operator"), &[(Warning, Subject::Certificate)]).await;
    says(&report.findings[0], " days", "rotate the CA");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_missing_right_is_neither_health_nor_an_outage() -> Test {
    let (cluster, authority, doctor) = with_tls(365, 90).await?;
    let permissions = cluster.running(0).atomix().permissions().await?;
    permissions.add("operator", &[Right::Manage], "/").await?;
    permissions.add("shop", &[Right::Write], "/shop").await?;
    cluster.running(0).atomix().long("/secret").await?.set(1).await?;

    assert!(!report_of(&doctor(&authority, "operator"), &[]).await.largest_resources.is_empty());
    let report = report_of(&doctor(&authority, "shop"), &[(Warning, Subject::NotExamined)]).await;
    says(&report.findings[0], "the `manage` permission at /", "`atomix permit add NAME manage /`");
    assert!(report.largest_resources.is_empty() && report.busiest_sessions.is_empty());
    assert!(report.servers[0].setup.is_none());
    assert!(matches!(doctor(&authority, "stranger").examine().await, Err(Error::Denied(_))));
    Ok(())
}
