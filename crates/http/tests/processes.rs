//! Tests the process details that operators see for an HTTP caller's sessions.

use atomix::guests::{Guest, Reception};
use atomix::overview::{Introduction, SessionSummary};
use atomix_http::Peer;
use axum::Extension;
use serde_json::{Value, json};

use crate::support::{Http, World, sleep_ms};

/// Opens a session that takes the lock at `/l`. Returns what the overview of the cluster reports of it.
async fn reported_by_holder(world: &World, settings: Value) -> Value {
    let opened = world.http.post("/v1/sessions", settings).await.ok();
    let holder = world.http.with("atomix-session", opened["session"].as_str().unwrap());
    holder.put("/v1/locks/holder/l", "").await.ok();
    let mut listed = world.http.get("/v1/cluster/participants").await.ok();
    holder.delete("/v1/sessions/current").await.ok();
    listed["participants"][0]["client"]["reported"].take()
}

fn labelled(label: &str) -> Introduction {
    let mut introduction = Introduction::default();
    introduction.label = label.into();
    introduction
}

#[tokio::test(start_paused = true)]
async fn a_holder_has_the_process_that_it_reports_or_none() {
    let world = World::new(1).await;
    assert_eq!(
        reported_by_holder(&world, json!({"label": "billing.py"})).await,
        json!({"program": null, "host": null, "pid": null, "version": null, "label": "HTTP: billing.py"})
    );
    assert_eq!(
        reported_by_holder(&world, json!({"program": "job.py", "host": "web-1", "pid": 4242})).await,
        json!({"program": "job.py", "host": "web-1", "pid": 4242, "version": null, "label": "HTTP"})
    );
    assert_eq!(
        reported_by_holder(&world, json!({"host": "h".repeat(5_000)})).await,
        json!({"program": null, "host": "h".repeat(200), "pid": null, "version": null, "label": "HTTP"})
    );
    for pid in [json!(-1), json!("7"), json!(1_u64 << 32)] {
        assert_eq!(world.http.post("/v1/sessions", json!({"pid": pid})).await.problem(), (400, "malformed"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_guest_of_another_gateway_reports_no_process() {
    let world = World::new(1).await;
    let reception = Reception::from(&world.atomix);
    let builder = reception.builder(&Guest::Anonymous).unwrap().label("SOAP");
    let guest = builder.connect(reception.servers()).await.unwrap();
    let _guard = guest.lock("/l").await.unwrap().lock().await.unwrap();
    let holder = world.atomix.participants_at("/l").await.unwrap().remove(0);
    assert_eq!(holder.client.reported, Some(labelled("SOAP")));

    // The doctor has a session only during an examination.
    let doctor = reception.doctor(&Guest::Anonymous).unwrap();
    for _ in 0..1_000 {
        let mut examining = std::pin::pin!(doctor.examine());
        loop {
            let sessions = tokio::select! {
                _ = &mut examining => break,
                sessions = world.atomix.sessions() => sessions.unwrap(),
            };
            let mut reports = sessions.into_iter().filter_map(|session| session.client.reported);
            if let Some(reported) = reports.find(|reported| reported.label == "doctor") {
                return assert_eq!(reported, labelled("doctor"));
            }
        }
    }
    panic!("the doctor's session was never listed");
}

/// Returns a client whose requests all come from one address.
fn at_one_address(world: &World) -> Http {
    let mut peer = Peer::default();
    peer.address = Some(([127, 0, 0, 9], 1).into());
    Http::in_memory(world.gateway.router().layer(Extension(peer)))
}

fn as_process(http: &Http, pid: u32) -> Http {
    http.with("atomix-process", &format!("program=night+job%C3%A9.py&host=web-1&pid={pid}"))
}

/// Opens a session for a process. Returns a client that names both, and the session's number.
pub(crate) async fn session_of(http: &Http, pid: u32) -> (Http, u64) {
    let settings = json!({"program": "night jobé.py", "host": "web-1", "pid": pid, "ttl_ms": 30_000});
    let opened = http.post("/v1/sessions", settings).await.ok();
    let session = as_process(http, pid).with("atomix-session", opened["session"].as_str().unwrap());
    (session, opened["number"].as_u64().unwrap())
}

/// For two seconds, lets each client send its number of requests per second.
async fn send(uri: &str, rates: &[(&Http, u64)]) {
    for tick in 0..200 {
        for (http, _) in rates.iter().filter(|(_, rate)| tick % (100 / rate) == 0) {
            http.put(uri, if uri.contains("values") { "1" } else { "" }).await.ok();
        }
        sleep_ms(10).await;
    }
}

async fn busiest_first(world: &World) -> Vec<SessionSummary> {
    let mut sessions = world.atomix.sessions().await.unwrap();
    sessions.sort_by(|one, other| other.requests_per_second.total_cmp(&one.requests_per_second));
    sessions
}

#[tokio::test(start_paused = true)]
async fn the_busiest_session_is_that_of_the_busiest_process_and_ending_it_frees_its_lock() {
    // The first route goes through the caller's ordinary client, and the second through its holding client.
    for uri in ["/v1/values/value/v", "/v1/sessions/current"] {
        let world = World::new(1).await;
        let http = at_one_address(&world);
        let (neighbor, _) = session_of(&http, 7).await;
        let (job, number) = session_of(&http, 8).await;
        job.put("/v1/locks/holder/l", "").await.ok();
        send(uri, &[(&neighbor, 20), (&job, 100)]).await;

        let sessions = busiest_first(&world).await;
        let pids = sessions[..2].iter().map(|session| session.client.reported.as_ref().unwrap().pid);
        assert_eq!((sessions[0].client.session.0, Vec::from_iter(pids)), (number, vec![Some(8), Some(7)]));
        let operator = http.with("x-requested-with", "atomix-dashboard");
        let details = operator.get(&format!("/v1/cluster/session?id={number}")).await.ok();
        assert_eq!(details["participants"][0]["path"], "/l");
        assert!(details["summary"]["commands"].as_u64() > Some(150), "{details}");

        assert_eq!(operator.delete(&format!("/v1/cluster/session?id={number}")).await.status, 202);
        world.atomix.lock("/l").await.unwrap().lock().await.unwrap().unlock().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_without_a_session_gets_a_row_even_among_many_that_are_less_busy() {
    let world = World::new(1).await;
    let http = at_one_address(&world);
    let others = Vec::from_iter((1..=12).map(|pid| as_process(&http, pid)));
    let mut rates = Vec::from_iter(others.iter().map(|other| (other, 20)));
    send("/v1/values/value/v", &rates).await;
    let job = as_process(&http, 99);
    rates.push((&job, 100));
    send("/v1/values/value/v", &rates).await;

    let sessions = busiest_first(&world).await.into_iter().map(|session| session.client);
    let processes = sessions.filter_map(|client| Some((client.session, client.reported?)));
    let processes = Vec::from_iter(processes.filter(|(_, reported)| reported.host == "web-1"));
    let (number, top) = &processes[0];
    assert_eq!(
        (&*top.program, top.pid, &*top.label),
        ("night jobé.py", Some(99), "HTTP gateway for 127.0.0.9")
    );
    assert_eq!(processes.len(), 7, "there are eight dedicated sessions, and the address has one");
    // An operator at the same address can end the session, which doesn't make the process fail.
    assert_eq!(http.delete(&format!("/v1/cluster/session?id={number}")).await.status, 202);
    sleep_ms(100).await;
    job.put("/v1/values/value/v", 2).await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_quiet_process_or_an_invalid_header_costs_no_session() {
    let world = World::new(1).await;
    let invalid =
        ["", "pid=-1", "program=%", "pid=%C3%A9"].map(|header| world.http.with("atomix-process", header));
    let quiet = as_process(&world.http, 7);
    let rates = Vec::from_iter(invalid.iter().map(|http| (http, 20)).chain([(&quiet, 5)]));
    send("/v1/values/value/v", &rates).await;
    let sessions = busiest_first(&world).await;
    assert_eq!((sessions.len(), &sessions[0].client.reported), (2, &Some(labelled("HTTP gateway"))));
}
