//! Tests the gateway's health probes and status, and how its sessions appear to operators.

use atomix::admin::{self, Change, ManageAction};
use axum::body::{Body, to_bytes};
use axum::http::Request;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tower_service::Service as _;

use super::real_time::single_server;
use super::virtual_time::sleep_ms;
use super::*;

const PROBES: [&str; 3] = ["/health", "/health?serializable=true", "/readyz"];

async fn assert_answers(door: &TestGateway, path: &str, status: u16, words: &str) {
    let response = door.router.clone().call(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
    let (head, body) = response.into_parts();
    let text = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap();
    assert!(head.status == status && text.contains(words), "{path}: {} {text}", head.status);
}

async fn assert_socket_answers(door: &Listening, path: &str, status: u16, words: &str) {
    let mut socket = TcpStream::connect(door.gateway.address()).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    assert!(
        response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(words),
        "{path}: {response}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_empty_store_has_a_size_that_etcdctl_can_divide_by() {
    let (_cluster, [door]) = start().await;
    let request = Request::post("/v3/maintenance/status").body(Body::from("{}")).unwrap();
    let body = door.router.clone().call(request).await.unwrap().into_body();
    let status: serde_json::Value =
        serde_json::from_slice(&to_bytes(body, usize::MAX).await.unwrap()).unwrap();
    assert_eq!([&status["dbSize"], &status["dbSizeInUse"]], ["1", "1"], "{status}");
}

#[tokio::test(start_paused = true)]
async fn a_stopped_server_is_neither_healthy_nor_live() {
    let (mut cluster, [door]) = start().await;
    door.etcd.put("a", "1").await;
    assert_answers(&door, "/health", 200, "true").await;
    assert_answers(&door, "/livez", 200, "ok").await;
    cluster.kill(0).await.unwrap();
    for path in PROBES {
        assert_answers(&door, path, 503, "SERVER STOPPED:stopped: shut down").await;
    }
    assert_answers(&door, "/livez", 503, "stopped").await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_server_is_not_healthy_although_it_has_a_copy() {
    let (cluster, doors) = start::<3>().await;
    let place = (cluster.leader().await.unwrap() + 1) % 3;
    let door = &doors[place];
    door.etcd.put("a", "1").await;
    door.etcd.all(true).await.unwrap();
    let mut statuses = cluster.replica(place).unwrap().statuses();
    let before = statuses.borrow().clone();
    let removal = Change {
        expected: before.configuration_index,
        remove: Vec::from_iter(before.server),
        ..Change::default()
    };
    admin::manage_over(cluster.transport(), cluster.addresses(), ManageAction::Change(removal), PATIENCE)
        .await
        .unwrap();
    timeout(PATIENCE, statuses.wait_for(|status| status.role == "removed")).await.unwrap().unwrap();
    for path in PROBES {
        assert_answers(door, path, 503, "MEMBER REMOVED").await;
    }
    let status: StatusResponse =
        door.etcd.0.call("/etcdserverpb.Maintenance/Status", Empty {}).await.unwrap();
    assert_eq!((status.leader, status.is_learner), (0, false));
    assert!(status.errors.iter().any(|error| error.contains("removed")), "{:?}", status.errors);
}

#[tokio::test(start_paused = true)]
async fn no_session_of_the_gateway_reports_the_process_of_the_server() {
    let (cluster, [door]) = start().await;
    door.etcd.put("a", "1").await;
    door.etcd.all(false).await.unwrap();
    let sessions = cluster.client().await.unwrap().sessions().await.unwrap();
    let reports = sessions.into_iter().filter_map(|session| session.client.reported);
    let reports = Vec::from_iter(reports.map(|it| it.to_string()).filter(|it| it.contains("etcd gateway")));
    assert!(reports.len() >= 2 && reports.iter().all(|it| it == r#"label "etcd gateway""#), "{reports:?}");
}

#[tokio::test(start_paused = true)]
async fn a_full_store_is_ready_and_the_doctor_names_its_quota() {
    let cluster = Cluster::dev(1).registry(register).await.unwrap();
    let door = TestGateway::of(Gateway::builder(cluster.replica(0).unwrap()).quota(1_000));
    door.etcd.put("a", vec![0; 2_000]).await;
    assert_answers(&door, "/health", 503, "ALARM NOSPACE").await;
    for path in
        ["/readyz", "/readyz/serializable_read", "/readyz/data_corruption", "/livez/serializable_read"]
    {
        assert_answers(&door, path, 200, "").await;
    }
    let doctor = atomix::doctor::Doctor::new(cluster.transport(), cluster.addresses());
    let is_named = |finding: &atomix::doctor::Finding| finding.remedy.contains("etcd-quota");
    let found = async {
        while !doctor.examine().await.unwrap().findings.iter().any(is_named) {
            sleep_ms(100).await;
        }
    };
    timeout(PATIENCE, found).await.expect("the doctor has no finding");
}

#[tokio::test]
async fn probes_pass_while_calls_find_no_room() {
    let cluster = single_server().await;
    let mut limits = atomix_http::server::ConnectionLimits::default();
    limits.connections = 2;
    let door = Listening::of(Gateway::builder(cluster.replica(0).unwrap()).limits(limits));
    door.etcd.put("a", "").await;

    let late = Etcd(Client::new(Endpoint::from_shared(door.gateway.url()).unwrap().connect_lazy()));
    let check = |service: &str| {
        late.0
            .call::<HealthResponse>("/grpc.health.v1.Health/Check", HealthRequest { service: service.into() })
    };
    assert_eq!(check("").await.unwrap().status, 1);
    assert_eq!(check("other").await.unwrap_err().code(), tonic::Code::NotFound);
    assert_eq!(late.all(true).await.unwrap_err().message(), "etcdserver: too many requests");
    assert_socket_answers(&door, "/livez", 200, "ok").await;
    assert_socket_answers(&door, "/v3/kv/range", 429, "etcdserver: too many requests").await;

    let request = stream::iter([HealthRequest::default()]);
    let mut states =
        door.etcd.0.stream::<HealthResponse>("/grpc.health.v1.Health/Watch", request).await.unwrap();
    assert_eq!(states.message().await.unwrap().unwrap().status, 1);
}
