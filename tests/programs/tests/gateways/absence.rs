//! Checks that an HTTP caller that stopped waiting or died doesn't keep other callers from acquiring a lock.

use std::time::Duration;

use atomix::guests::Reception;
use atomix_programs::simulate;
use atomix_sim::{Process, World};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::request::Request;
use crate::{GATEWAYS, serve};

const LIMIT: Duration = Duration::from_secs(60);
const LOCK: &str = "/v1/locks/holder/l";

fn deploy(world: &mut World) {
    world.coarse_timers();
    world.cluster(3);
    world.processes(GATEWAYS, async |process| {
        serve(&process, Reception::new(process.client(), process.servers())?).await
    });
}

/// Repeats a request until it has an answer, which must have this status.
async fn answer(process: &Process, request: Request, status: u16) -> Value {
    loop {
        if let Some(reply) = request.send(process, Duration::from_secs(4)).await {
            assert_eq!(reply.status, status, "{}: {reply:?}", request.line);
            return reply.json;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

struct Session {
    process: Process,
    headers: String,
}

impl Session {
    async fn open(process: Process, ttl_ms: u64) -> Self {
        let body = json!({"ttl_ms": ttl_ms}).to_string();
        let request = Request { line: "POST /v1/sessions".into(), headers: String::new(), body };
        let opened = answer(&process, request, 201).await;
        let id = opened["session"].as_str().expect("an id");
        Session { process, headers: format!("atomix-session: {id}\r\n") }
    }

    async fn send(&self, line: String, status: u16) -> Value {
        let request = Request { line, headers: self.headers.clone(), body: String::new() };
        answer(&self.process, request, status).await
    }
}

#[test]
fn l31_a_free_grant_goes_to_a_caller_that_asks() {
    simulate(&[], 2, |world| {
        deploy(world);
        world.complete("callers", LIMIT, async move |process| {
            let worker = Session::open(process, 60_000).await;
            let absent = Session::open(process, 60_000).await;
            for (route, query) in
                [(LOCK, ""), ("/v1/semaphores/holder/s", "&permits=1"), ("/v1/elections/leader/e", "")]
            {
                let ask = |wait_ms: u64| format!("PUT {route}?wait_ms={wait_ms}{query}");
                for wait_ms in [0, 200, 0] {
                    let grant = worker.send(ask(wait_ms), 200).await;
                    absent.send(ask(50), 409).await;
                    worker.send(format!("DELETE {route}?grant={}", grant["grant"]), 204).await;
                }
                absent.send(ask(0), 200).await;
            }
            Ok(())
        });
    });
}

#[test]
fn l31_a_dead_holder_ends_although_leaders_keep_changing() {
    let take_lock = |world: &mut World, name: &str| {
        world.complete(name, LIMIT, async move |process| {
            Session::open(process, 4_000).await.send(format!("PUT {LOCK}"), 200).await;
            Ok(())
        });
    };
    simulate(&[], 2, |world| {
        deploy(world);
        take_lock(world, "holder");
        for _ in 0..6 {
            world.change_leader();
            world.run_for(Duration::from_secs(2));
        }
        take_lock(world, "successor");
    });
}
