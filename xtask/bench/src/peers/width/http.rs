//! The operations through the HTTP API, on a connection that stays open.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use harness::task::Result;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::fixture::BURST;
use super::work::Expected::{self, Number, Success, Times};
use super::work::Operation::*;
use super::work::{Latency, PLENTY, READER, Work, unique};
use crate::peers::http;
use crate::peers::security::HTTP_CONNECTOR;

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

type Connection = http::Connection<Box<dyn Stream>>;

/// A method, a target, a body, and what the response must contain.
type Request<'a> = (&'a str, String, String, Expected<'a>);

pub(super) struct Gateway {
    pub(super) address: String,
    pub(super) is_secure: bool,
}

impl Gateway {
    pub(super) async fn measure(&self, work: &Work) -> Result<Latency> {
        let Work { path, value, count, .. } = work;
        let (mut connection, requests) = (self.connect().await?, requests(work));
        let connection = &mut connection;
        match work.operation {
            Watch | Publish | AppendToFollower => {
                let target = match work.operation {
                    Watch => format!("/v1/maps/events{path}"),
                    Publish => format!("/v1/topics/events{path}"),
                    _ => format!("/v1/journals/events{path}?after=now"),
                };
                let mut stream = self.subscribe(&target).await?;
                read_until(&mut stream, "event: ready", "").await?;
                work.time(async || {
                    Ok(send(connection, &requests).await?
                        && read_until(&mut stream, "data: ", value).await? > 0)
                })
                .await
            }
            Sync => {
                work.time(async || {
                    let mut stream = self.subscribe(&format!("/v1/maps/events{path}?sync=true")).await?;
                    Ok(read_until(&mut stream, "event: synced", "event: current").await? == *count)
                })
                .await
            }
            List => work.time(async || Ok(list(connection, path).await? == *count)).await,
            ReadJournal => work.time(async || Ok(read_journal(connection, path).await? == *count)).await,
            RewindAndAdvance => work.time(async || rewind_and_advance(connection, path).await).await,
            Complete => work.time(async || complete(connection, work).await).await,
            AwaitResult => work.time(async || await_result(connection, work).await).await,
            RunStep | Progress => in_attempt(connection, work).await,
            Lock | ReadLock | Semaphore | Election | Join | Take => in_session(connection, work).await,
            _ if requests.is_empty() => Ok(None),
            _ => work.time(async || send(connection, &requests).await).await,
        }
    }

    async fn connect(&self) -> Result<Connection> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        if !self.is_secure {
            return Ok(Connection::over(Box::new(stream)));
        }
        let connecting = HTTP_CONNECTOR.connect(stream.peer_addr()?.ip().into(), stream);
        Ok(Connection::over(Box::new(Box::pin(connecting).await?)))
    }

    async fn subscribe(&self, target: &str) -> Result<Connection> {
        let mut stream = self.connect().await?;
        let (status, _) = stream.begin("GET", target, "").await?;
        ensure!(status == 200, "GET {target}: {status}");
        Ok(stream)
    }
}

/// Returns the requests of an operation that sends the same ones in every call.
fn requests(work: &Work) -> Vec<Request<'_>> {
    let Work { path, key, value, count, .. } = work;
    let at = |route: &str| format!("/v1/{route}{path}");
    let keyed = |route: &str| format!("/v1/{route}{path}?key={key}");
    let (json, empty) = (|| format!("\"{value}\""), String::new);
    let (version, the_value) = (Times("\"version\"", 1), Times(value, 1));
    match work.operation {
        Put | Watch => vec![("PUT", keyed("maps/entry"), json(), version)],
        PutBinary => {
            let body = format!(r#"{{"$bytes":"{}"}}"#, BASE64_STANDARD.encode(value));
            vec![("PUT", keyed("maps/entry") + "&tagged=true", body, version)]
        }
        Get => vec![("GET", keyed("maps/entry"), empty(), the_value)],
        ValueSet => vec![("PUT", at("values/value"), json(), version)],
        ValueGet => vec![("GET", at("values/value"), empty(), the_value)],
        CounterAdd => vec![("POST", at("numbers/add"), "1".into(), Number)],
        RateLimit => {
            let target = format!("{}&limit=1&period_ms=60000&burst={BURST}", keyed("rate-limiters/acquire"));
            vec![("POST", target, empty(), Times(r#""permitted":true"#, 1))]
        }
        MeteredCall => {
            let rate = format!(r#""key":"{key}","limit":1,"period_ms":60000,"burst":{BURST}"#);
            let limits = format!(
                r#"{{"limits":[{{"path":"{path}/requests",{rate}}},{{"path":"{path}",{rate},"cost":2}}]}}"#
            );
            let amounts = format!("&limit=1&period_ms=60000&burst={BURST}&estimated=2&actual=1");
            vec![
                ("POST", "/v1/rate-limiters/acquire-all".into(), limits, Times(r#""permitted":true"#, 3)),
                ("POST", keyed("rate-limiters/settle") + &amounts, empty(), Success),
            ]
        }
        WriteKeys | ReadKeys | AddToCounters => {
            vec![("POST", "/v1/transactions".into(), work.transaction(), work.transaction_result())]
        }
        Publish => vec![("POST", at("topics/messages"), json(), Success)],
        Append | AppendToFollower => vec![("POST", at("journals/append"), json(), Times("position", 1))],
        Members => vec![("GET", at("groups/members"), empty(), Times(value, *count))],
        PushAndPop => {
            vec![("POST", at("queues/push"), json(), Success), ("POST", at("queues/pop"), empty(), the_value)]
        }
        Submit => vec![("POST", at("tasks/submit"), json(), Times(r#""is_new":true"#, 1))],
        Abort => vec![
            ("POST", keyed("tasks/submit"), json(), Times(r#""is_new":true"#, 1)),
            ("POST", keyed("tasks/abort"), empty(), Success),
        ],
        _ => Vec::new(),
    }
}

/// Returns whether all responses are right.
async fn send(connection: &mut Connection, requests: &[Request<'_>]) -> Result<bool> {
    for (method, target, body, expected) in requests {
        if !expected.is_met_by(connection.call(method, target, body).await?) {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn json(connection: &mut Connection, method: &str, target: &str, body: &str) -> Result<Value> {
    Ok(serde_json::from_str(connection.call(method, target, body).await?)?)
}

/// Reads events until one contains `last`. Returns how often `counted` has occurred.
async fn read_until(stream: &mut Connection, last: &str, counted: &str) -> Result<usize> {
    let mut count = 0;
    loop {
        let events = stream.events().await?;
        count += events.matches(counted).count();
        if events.contains(last) {
            return Ok(count);
        }
    }
}

/// Reads all pages of a map, and returns the number of entries.
async fn list(connection: &mut Connection, path: &str) -> Result<usize> {
    let (mut entries, mut next) = (0, String::new());
    loop {
        let page = json(connection, "GET", &format!("/v1/maps/entries{path}?limit=1000{next}"), "").await?;
        entries += page["entries"].as_array().map_or(0, Vec::len);
        let Some(page) = page["next"].as_str() else { return Ok(entries) };
        next = format!("&page={page}");
    }
}

/// Reads all pages of a journal, and returns the number of items.
async fn read_journal(connection: &mut Connection, path: &str) -> Result<usize> {
    let (mut items, mut after) = (0, "beginning".to_owned());
    loop {
        let page = json(connection, "GET", &format!("/v1/journals/items{path}?limit=4096&after={after}"), "")
            .await?;
        items += page["items"].as_array().map_or(0, Vec::len);
        if page["remaining"] == 0 {
            return Ok(items);
        }
        after = page["end"].as_str().ok_or("the page has no end")?.into();
    }
}

/// Moves a named reader to the beginning, and then past the first item.
async fn rewind_and_advance(connection: &mut Connection, path: &str) -> Result<bool> {
    let at = |route: &str, query: &str| format!("/v1/journals/{route}{path}?reader={READER}&{query}");
    connection.call("POST", &at("rewind", "after=beginning"), "").await?;
    let page = json(connection, "GET", &at("items", "limit=1"), "").await?;
    let (from, to) = page["after"].as_str().zip(page["end"].as_str()).ok_or("the page has no positions")?;
    connection.call("POST", &at("advance", &format!("from={from}&to={to}")), "").await?;
    Ok(from != to)
}

/// Submits a task, and returns whether its outcome is a success.
async fn complete(connection: &mut Connection, Work { path, value, .. }: &Work) -> Result<bool> {
    let target = format!("/v1/tasks/submit{path}?keep_outcome=true");
    let id = &json(connection, "POST", &target, &format!("\"{value}\"")).await?["id"];
    let target = format!("/v1/tasks/outcome{path}?id={id}&wait_ms=30000");
    Ok(connection.call("GET", &target, "").await?.contains("\"done\""))
}

/// Submits a task, and returns whether its result is right.
async fn await_result(connection: &mut Connection, Work { path, value, .. }: &Work) -> Result<bool> {
    let target = format!("/v1/tasks/submit{path}?keep_result_ms=60000");
    let id = &json(connection, "POST", &target, &format!("\"{value}\"")).await?["id"];
    Ok(json(connection, "GET", &format!("/v1/tasks/status{path}?id={id}&wait_ms=30000"), "").await?["result"]
        == **value)
}

/// Measures an operation of a task's handler.
async fn in_attempt(connection: &mut Connection, work: &Work) -> Result<Latency> {
    let Work { path, value, .. } = work;
    let opened = json(connection, "POST", "/v1/sessions", r#"{"ttl_ms":60000}"#).await?;
    let session = format!("atomix-session: {}\r\n", opened["session"].as_str().ok_or("no session")?);
    let (body, mut token, mut calls) = (format!("\"{value}\""), Value::Null, 0);
    let call = async || {
        if calls % work.calls_per_attempt() == 0 {
            connection.call("POST", &format!("/v1/tasks/submit{path}"), "0").await?;
            connection.headers = format!("{session}idempotency-key: {}\r\n", unique());
            token = json(connection, "POST", &format!("/v1/tasks/take{path}"), "").await?["token"].take();
            connection.headers.clear();
        }
        calls += 1;
        if work.operation == Progress {
            return connection
                .call("PUT", &format!("/v1/tasks/progress{path}?token={token}"), &body)
                .await
                .map(|_| true);
        }
        let step = format!("step{path}?token={token}&name={calls}");
        let begun = json(connection, "POST", &format!("/v1/tasks/begin-{step}"), "").await?;
        let finished = json(connection, "POST", &format!("/v1/tasks/finish-{step}"), &body).await?;
        Ok(begun["state"] == "run" && finished["output"] == **value)
    };
    let latency = work.time(call).await?;
    // The next interface must not get these tasks.
    connection.headers = session;
    let renewal = json(connection, "PUT", "/v1/sessions/current", "").await?;
    for task in renewal["grants"].as_array().into_iter().flatten() {
        connection.call("POST", &format!("/v1/tasks/done{path}?grant={}", task["grant"]), "").await?;
    }
    connection.call("DELETE", "/v1/sessions/current", "").await?;
    Ok(latency)
}

/// Measures an operation that acquires something in a session, and releases it again.
async fn in_session(connection: &mut Connection, work: &Work) -> Result<Latency> {
    let Work { path, value, .. } = work;
    let (route, query, body) = match work.operation {
        Lock => ("locks/holder", String::new(), String::new()),
        ReadLock => ("locks/holder", "?shared=true".into(), String::new()),
        Semaphore => ("semaphores/holder", format!("?permits={PLENTY}"), String::new()),
        Election => ("elections/leader", "?wait_ms=10000".into(), String::new()),
        Join => ("groups/members", String::new(), format!(r#"{{"data":"{value}"}}"#)),
        _ => ("tasks/take", String::new(), format!("\"{value}\"")),
    };
    let opened = json(connection, "POST", "/v1/sessions", "{}").await?;
    let session = format!("atomix-session: {}\r\n", opened["session"].as_str().ok_or("no session")?);
    let target = format!("/v1/{route}{path}");
    let call = async || {
        if work.operation != Take {
            connection.headers.clone_from(&session);
            let grant = &json(connection, "PUT", &format!("{target}{query}"), &body).await?["grant"];
            return connection.call("DELETE", &format!("{target}?grant={grant}"), "").await.map(|_| true);
        }
        connection.headers.clear();
        connection.call("POST", &format!("/v1/tasks/submit{path}"), &body).await?;
        connection.headers = format!("{session}idempotency-key: {}\r\n", unique());
        let task = json(connection, "POST", &target, "").await?;
        connection.headers.clone_from(&session);
        connection.call("POST", &format!("/v1/tasks/done{path}?grant={}", task["grant"]), "").await?;
        Ok(task["data"] == **value)
    };
    let latency = work.time(call).await?;
    connection.call("DELETE", "/v1/sessions/current", "").await?;
    Ok(latency)
}
