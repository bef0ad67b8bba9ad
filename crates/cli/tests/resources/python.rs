//! The manual's Python script and a Rust client contend for one lock and share one map, under faults.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix::{Atomix, DistributedMap, MapError};
use atomix_cli::cluster::{Cluster, free_addresses};
use nix::time::{ClockId, clock_gettime};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::support::run::{WAIT, executable, program};

const SCRIPT: &str = include_str!("../../../../docs/guide/http/job.py");
const PAGE: &str = include_str!("../../../../docs/guide/http-holding.md");

/// Each fault begins while the script holds the lock.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The script stands still until the Rust client has had the lock.
    Freeze,
    Leader(Signal),
    /// The server that has the script's session.
    OwnServer(Signal),
}

const FAULTS: [Fault; 5] = [
    Fault::Freeze,
    Fault::Leader(Signal::KILL),
    Fault::OwnServer(Signal::KILL),
    Fault::Leader(Signal::TERM),
    Fault::OwnServer(Signal::TERM),
];

/// Reads the script's clock, in seconds.
fn now() -> f64 {
    Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).expect("a clock")).as_secs_f64()
}

/// The time in which a client has counted on one grant.
#[derive(Clone, Debug)]
struct Tenure {
    from: f64,
    valid_until: f64,
    stopped: Option<f64>,
    /// The server of the script's session. `None` for the Rust client.
    server: Option<String>,
}

impl Tenure {
    fn end(&self) -> f64 {
        self.stopped.map_or(self.valid_until, |stopped| stopped.min(self.valid_until))
    }
}

/// What both clients have reported.
#[derive(Debug, Default)]
struct History {
    by_token: BTreeMap<u64, Tenure>,
    /// The values of all acknowledged writes to the map, and the sums of all acknowledged additions.
    totals: Vec<u64>,
    sums: Vec<u64>,
    relayed_additions: u64,
    /// Additions that were done, and whose answers the script did not get.
    lost_answers: u64,
}

impl History {
    fn read(&mut self, line: &str) {
        let words = Vec::from_iter(line.split(' '));
        let number: u64 = words[1].parse().expect("a number");
        let time = |place: usize| words[place].parse::<f64>().expect("a time");
        match words[0] {
            "holds" => {
                let server = words.get(4).map(|server| (*server).to_owned());
                let new = Tenure { from: time(2), valid_until: 0.0, stopped: None, server: server.clone() };
                let tenure = self.by_token.entry(number).or_insert(new);
                assert_eq!(tenure.server, server, "two clients have the token {number}");
                tenure.valid_until = tenure.valid_until.max(time(3));
            }
            "stops" => self.by_token.get_mut(&number).expect("a grant").stopped = Some(time(2)),
            "wrote" => self.totals.push(number),
            "added" => self.sums.push(number),
            _ => panic!("the script has printed: {line}"),
        }
    }

    /// Returns the first grant of the script above a token that it has not stopped using.
    fn held_by_script(&self, above: u64) -> Option<(u64, String)> {
        let mut open = self.by_token.range(above + 1..).filter(|(_, tenure)| tenure.stopped.is_none());
        open.find_map(|(token, tenure)| Some((*token, tenure.server.clone()?)))
    }
}

type Log = Arc<watch::Sender<History>>;

async fn await_history<T>(log: &Log, what: &str, look: impl Fn(&History) -> Option<T>) -> T {
    let mut changes = log.subscribe();
    let found = timeout(WAIT, changes.wait_for(|history| look(history).is_some())).await;
    look(&found.unwrap_or_else(|_| panic!("no {what} in time")).expect("a history")).expect("found")
}

/// Does the same as the script, and reports it in the same lines.
async fn contend(atomix: Atomix, log: Log, is_over: Arc<AtomicBool>) {
    let say = |line: String| log.send_modify(|history| history.read(&line));
    let lock = atomix.lock("/tally/lock").await.expect("a lock");
    let totals: DistributedMap<String, u64> = atomix.map("/tally/totals").await.expect("a map");
    let sum = atomix.long("/tally/sum").await.expect("a number");
    while !is_over.load(Ordering::Relaxed) {
        let guard = lock.lock().await.expect("the lock");
        for _ in 0..5 {
            let from = now();
            say(format!("holds {} {from} {}", guard.token(), from + guard.valid_for().as_secs_f64()));
            let total = totals.get("steps").await.expect("a read").unwrap_or(0) + 1;
            let written: Result<_, MapError> = totals.fenced(&guard).put("steps", &total).await;
            written.expect("a write");
            say(format!("wrote {total}"));
            say(format!("added {}", sum.fenced(&guard).add_and_get(1).await.expect("an addition")));
        }
        say(format!("stops {} {}", guard.token(), now()));
        guard.unlock().await.expect("a release");
    }
}

/// Passes the script's requests on to a server. Loses the answer to every tenth addition, because a kill
/// seldom falls between a commit and its answer.
async fn relay(listener: TcpListener, server: String, log: Log) {
    while let Ok((mut script, _)) = listener.accept().await {
        let (server, log) = (server.clone(), log.clone());
        tokio::spawn(async move {
            let mut server = TcpStream::connect(server).await?;
            let mut head = [0; 32];
            script.peek(&mut head).await?;
            let mut is_lost = false;
            if head.starts_with(b"POST /v1/numbers/add/") {
                log.send_modify(|history| {
                    history.relayed_additions += 1;
                    is_lost = history.relayed_additions % 10 == 0;
                });
            }
            if !is_lost {
                return copy_bidirectional(&mut script, &mut server).await.map(drop);
            }
            let (mut answer, mut request) = server.split();
            tokio::select! {
                _ = copy(&mut script, &mut request) => {}
                read = answer.read_exact(&mut head) => {
                    read?;
                    log.send_modify(|history| history.lost_answers += u64::from(head.starts_with(b"HTTP/1.1 200")));
                }
            }
            Ok(())
        });
    }
}

struct Trial {
    cluster: Cluster,
    http: Vec<String>,
    /// The addresses of the servers' relays, as the script has them.
    urls: Vec<String>,
    script: Child,
    reader: JoinHandle<()>,
    log: Log,
}

impl Trial {
    async fn start() -> Self {
        let mut cluster = Cluster::prepare(&executable(), 3, &[]).expect("a cluster");
        let http = free_addresses(3).expect("addresses");
        (0..3).for_each(|server| start_server(&mut cluster, server, &http));
        cluster.leader(WAIT).await.expect("a leader");
        let log = Log::default();
        let mut urls = Vec::new();
        for server in &http {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            urls.push(format!("http://{}", listener.local_addr().expect("an address")));
            tokio::spawn(relay(listener, server.clone(), log.clone()));
        }
        let mut command = program(Path::new("python3"), &["-c", SCRIPT, "1000000", "1000"]);
        command.env("ATOMIX_URL", urls.join(",")).env("no_proxy", "*").env_remove("ATOMIX_TOKEN");
        let mut script = command.stderr(std::process::Stdio::inherit()).spawn().expect("the script");
        let mut lines = BufReader::new(script.stdout.take().expect("its output")).lines();
        let written = log.clone();
        let reader = tokio::spawn(async move {
            while let Some(line) = lines.next_line().await.expect("a line") {
                written.send_modify(|history| history.read(&line));
            }
        });
        Trial { cluster, http, urls, script, reader, log }
    }

    fn signal_script(&self, signal: Signal) {
        let pid = Pid::from_raw(self.script.id().expect("it runs").cast_signed()).expect("a process id");
        kill_process(pid, signal).expect("a signal");
    }

    /// Causes a fault, and mends it. Returns whether it has hit the script within its validity.
    async fn cause(&mut self, fault: Fault) -> bool {
        let leader = self.cluster.leader(WAIT).await.expect("a leader");
        let last = self.log.borrow().by_token.keys().last().copied().unwrap_or(0);
        let (token, url) = await_history(&self.log, "grant", |history| history.held_by_script(last)).await;
        let own = self.urls.iter().position(|known| *known == url).expect("a server");
        let victim = match fault {
            Fault::Freeze => None,
            Fault::Leader(signal) => Some((leader, signal)),
            Fault::OwnServer(signal) => Some((own, signal)),
        };
        match victim {
            Some((server, signal)) => self.cluster.signal(server, signal).expect("a signal"),
            None => self.signal_script(Signal::STOP),
        }
        let begun = now();
        await_history(&self.log, "successor", |history| history.by_token.range(token + 1..).next().map(drop))
            .await;
        match victim {
            Some((server, _)) => {
                self.cluster.ended(server, WAIT).await.expect("its end");
                start_server(&mut self.cluster, server, &self.http);
                self.cluster.caught_up(server, WAIT).await.expect("its return");
            }
            None => self.signal_script(Signal::CONT),
        }
        let ended =
            |history: &History| history.by_token[&token].stopped.map(|_| history.by_token[&token].end());
        begun < await_history(&self.log, "end of the job", ended).await
    }
}

fn start_server(cluster: &mut Cluster, server: usize, http: &[String]) {
    let with_http = format!("exec \"$@\" --http {}", http[server]);
    cluster.start_server_under(server, &["sh", "-c", &with_http, "sh"]).expect("a server");
}

async fn trial(rounds: usize) {
    let mut trial = Trial::start().await;
    let builder = Atomix::builder().session_timeout(WAIT);
    let atomix = builder.connect(trial.cluster.addresses()).await.expect("a client");
    let is_over = Arc::new(AtomicBool::new(false));
    let rust = tokio::spawn(contend(atomix.clone(), trial.log.clone(), is_over.clone()));
    let mut misses = 0;
    for fault in FAULTS.into_iter().cycle().take(rounds * FAULTS.len()) {
        while !trial.cause(fault).await {
            misses += 1;
            assert!(misses < 20 * rounds, "{fault:?} does not hit the script while it holds the lock");
        }
    }
    is_over.store(true, Ordering::Relaxed);
    rust.await.expect("the Rust client");
    // The script ends between two jobs, so it knows the outcome of each write.
    let lock = atomix.lock("/tally/lock").await.expect("a lock");
    let guard = lock.lock().await.expect("the lock");
    await_history(&trial.log, "end of all jobs", |history| history.held_by_script(0).is_none().then_some(()))
        .await;
    trial.script.kill().await.expect("its end");
    trial.reader.await.expect("its lines");
    let totals: DistributedMap<String, u64> = atomix.map("/tally/totals").await.expect("a map");
    let total = totals.get("steps").await.expect("a read").expect("a total");
    let sum = atomix.long("/tally/sum").await.expect("a number").get().await.expect("a read");
    drop(guard);
    check(&trial.log.borrow(), total, sum.cast_unsigned());
    println!(
        "{} faults have hit the script under its lock, and {misses} have missed it",
        rounds * FAULTS.len()
    );
    trial.cluster.stop().await.expect("the end");
}

fn check(history: &History, total: u64, sum: u64) {
    // In the order of their tokens, each grant begins after all earlier ones have ended.
    let mut free_from = (0, 0.0);
    for (token, tenure) in history.by_token.iter().filter(|(_, tenure)| tenure.from < tenure.end()) {
        assert!(
            free_from.1 <= tenure.from,
            "{token} {tenure:?} overlaps {:?}",
            history.by_token[&free_from.0]
        );
        free_from = (*token, tenure.end());
    }
    for (what, values, last) in [("map", &history.totals, total), ("number", &history.sums, sum)] {
        let mut values = values.clone();
        values.sort_unstable();
        let wrong = values.iter().zip(1..).find(|(value, expected)| *value != expected);
        assert_eq!((wrong, values.len() as u64), (None, last), "a write to the {what} is lost or doubled");
    }
    let of_script = history.by_token.values().filter(|tenure| tenure.server.is_some()).count();
    let of_rust = history.by_token.len() - of_script;
    assert!(of_script > 0 && of_rust > 0 && history.lost_answers > 0);
    println!("the script has repeated {} additions that were done", history.lost_answers);
    println!("{of_script} grants of the script, {of_rust} of Rust, {total} writes, {sum} additions");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs python3"]
async fn a_python_script_and_rust_share_a_lock_and_a_map_under_faults() {
    trial(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes"]
async fn a_python_script_and_rust_share_a_lock_and_a_map_under_a_hundred_faults() {
    trial(20).await;
}

/// Answers one request for a session with a problem. Returns the request.
async fn refuse(listener: &TcpListener, (status, code, effect): (u16, &str, &str)) -> String {
    let (mut script, _) = listener.accept().await.expect("a request");
    // The request's body ends with its only closing brace.
    let mut request = Vec::new();
    BufReader::new(&mut script).read_until(b'}', &mut request).await.expect("its body");
    let head = format!("HTTP/1.0 {status} Problem\r\nContent-Type: application/problem+json\r\n\r\n");
    let body = format!(r#"{{"code": "{code}", "effect": "{effect}", "detail": "a test"}}"#);
    script.write_all((head + &body).as_bytes()).await.expect("an answer");
    String::from_utf8(request).expect("text")
}

#[tokio::test]
#[ignore = "needs python3"]
async fn the_python_script_gives_up_only_after_a_lasting_refusal_that_is_not_done() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let mut command = program(Path::new("python3"), &["-c", SCRIPT, "1"]);
    command.env("ATOMIX_URL", url).env("no_proxy", "*").env_remove("ATOMIX_TOKEN");
    tokio::spawn(async move {
        for problem in [
            (408, "slow-body", "not-done"),
            (401, "unauthenticated", "unknown"),
            (403, "forbidden", "not-done"),
        ] {
            refuse(&listener, problem).await;
        }
    });
    let output = timeout(WAIT, command.output()).await.expect("its end").expect("python3 runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.trim_end().ends_with("Refused: forbidden: a test"), "{errors}");
}

#[tokio::test]
#[ignore = "needs python3"]
async fn the_python_script_names_its_process_unless_the_server_refuses_that() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let mut command = program(Path::new("python3"), &["-c", SCRIPT, "1"]);
    command.env("ATOMIX_URL", url).env("no_proxy", "*").env_remove("ATOMIX_TOKEN");
    let script = command.spawn().expect("python3 runs");
    let problem = (400, "malformed", "not-done");
    let first = timeout(WAIT, refuse(&listener, problem)).await.expect("a request");
    let pid = format!(r#""pid": {}}}"#, script.id().expect("it runs"));
    assert!(first.ends_with(&pid) && first.contains(r#""host": ""#), "{first}");
    let second = timeout(WAIT, refuse(&listener, problem)).await.expect("a request");
    assert!(second.ends_with(r#"{"ttl_ms": 10000}"#), "{second}");
}

#[test]
fn the_manual_shows_the_python_script() {
    assert!(PAGE.contains(&format!("```python\n{SCRIPT}```\n")), "copy docs/guide/http/job.py into its page");
}
