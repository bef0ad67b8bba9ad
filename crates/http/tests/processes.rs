//! Tests the process details that operators see for an HTTP caller's sessions.

use atomix::guests::{Guest, Reception};
use atomix::overview::Introduction;
use serde_json::{Value, json};

use crate::support::World;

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
