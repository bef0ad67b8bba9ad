//! Tests that Python clients keep their locks, leaderships and tasks while servers restart and crash. The
//! clients connect through nginx, using the configuration from the manual.

mod history;

use std::cell::Cell;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use atomix::{Atomix, DistributedTaskQueue, QueueSettings};
use atomix_cli::cluster::{Cluster, free_addresses, until};
use nix::time::{ClockId, clock_gettime};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::history::History;
use crate::support::run::{WAIT, executable, program};
use crate::support::servers::socket_threads;

const CALLER: &str = include_str!("caller.py");
const OPERATIONS: &str = include_str!("../../../../../docs/operations/http.md");
/// The number of the Rust client. The Python programs that lock have the lower ones.
const RUST: usize = 2;

/// Reads the callers' clock, in seconds.
fn now() -> f64 {
    Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).expect("a clock")).as_secs_f64()
}

type Log = Arc<watch::Sender<History>>;

struct Trial {
    cluster: Cluster,
    http: Vec<String>,
    url: String,
    folder: tempfile::TempDir,
    _nginx: Child,
    callers: Vec<Child>,
    log: Log,
}

/// Starts nginx with the manual's configuration, at other addresses. It stays one process, so that it can be killed.
fn start_nginx(folder: &Path, own: &str, servers: &[String]) -> Child {
    let (_, block) = OPERATIONS.split_once("```nginx\n").expect("a configuration");
    let mut text = block.split_once("```").expect("its end").0.replace("127.0.0.1:8700", own);
    for (number, server) in (1..).zip(servers) {
        text = text.replace(&format!("127.0.0.1:970{number}"), server);
    }
    std::fs::write(folder.join("nginx.conf"), text).expect("a file");
    let line = r#"PATH=$PATH:/usr/sbin exec nginx -p "$PWD" -c nginx.conf -e log -g 'daemon off; master_process off;'"#;
    program(Path::new("sh"), &["-c", line]).current_dir(folder).spawn().expect("nginx")
}

impl Trial {
    async fn start() -> Self {
        let cluster = Cluster::prepare(&executable(), 3, &[socket_threads()]).expect("a cluster");
        let mut http = free_addresses(4).expect("addresses");
        let (own, folder) = (http.pop().expect("four"), tempfile::tempdir().expect("a folder"));
        let nginx = start_nginx(folder.path(), &own, &http);
        let url = format!("http://{own}");
        let mut trial =
            Trial { cluster, http, url, folder, _nginx: nginx, callers: Vec::new(), log: Log::default() };
        (0..3).for_each(|server| trial.start_server(server));
        trial.cluster.leader(WAIT).await.expect("a leader");
        trial
    }

    fn start_server(&mut self, server: usize) {
        let with_http = format!("exec \"$@\" --http {}", self.http[server]);
        self.cluster.start_server_under(server, &["sh", "-c", &with_http, "sh"]).expect("a server");
    }

    fn start_caller(&mut self, role: &str) {
        let mut command = program(Path::new("python3"), &["-c", CALLER, role, &self.url]);
        command.current_dir(self.folder.path()).env("no_proxy", "*").stderr(Stdio::inherit());
        let mut caller = command.spawn().expect("python3");
        let mut lines = BufReader::new(caller.stdout.take().expect("its output")).lines();
        let (log, number) = (self.log.clone(), self.callers.len());
        tokio::spawn(async move {
            while let Some(line) = lines.next_line().await.expect("a line") {
                log.send_modify(|history| history.read(number, &line));
            }
        });
        self.callers.push(caller);
    }

    async fn await_history<T>(&self, what: &str, look: impl Fn(&History) -> Option<T>) -> T {
        let mut changes = self.log.subscribe();
        let found = timeout(WAIT, changes.wait_for(|history| look(history).is_some())).await;
        look(&found.unwrap_or_else(|_| panic!("no {what} in time")).expect("a history")).expect("found")
    }

    /// Ends a server with a signal, and starts it again.
    async fn restart(&mut self, server: usize, signal: Signal) {
        self.cluster.signal(server, signal).expect("a signal");
        self.cluster.ended(server, WAIT).await.expect("its end");
        sleep(Duration::from_secs(1)).await;
        self.start_server(server);
        self.cluster.caught_up(server, WAIT).await.expect("its return");
        // nginx leaves a server alone for two seconds after a failure.
        sleep(Duration::from_secs(2)).await;
        for caller in &mut self.callers {
            assert_eq!(caller.try_wait().expect("its state"), None, "a caller has failed");
        }
    }

    /// Freezes a caller that holds the lock, until another client has had the lock.
    async fn freeze_holder(&self) {
        let python =
            |(token, client): (u64, Option<usize>)| Some((token, client.filter(|client| *client < RUST)?));
        let (token, caller) = self.await_history("holder", |history| python(history.latest()?)).await;
        let pid =
            Pid::from_raw(self.callers[caller].id().expect("it runs").cast_signed()).expect("a process id");
        kill_process(pid, Signal::STOP).expect("a signal");
        self.await_history("successor", |history| history.latest().filter(|(later, _)| *later > token)).await;
        kill_process(pid, Signal::CONT).expect("a signal");
    }

    /// Restarts all servers in turn, kills the leader and a follower, and freezes a holder.
    async fn disturb(&mut self) {
        for server in 0..3 {
            self.restart(server, Signal::TERM).await;
        }
        for step in 0..2 {
            let leader = self.cluster.leader(WAIT).await.expect("a leader");
            self.restart((leader + step) % 3, Signal::KILL).await;
        }
        self.freeze_holder().await;
    }
}

/// Contends for the lock until the trial is over, and reports that as the callers do. If the trial cancelled this
/// function instead, a dropped guard would release the lock without a report.
async fn contend(atomix: &Atomix, log: &Log, is_over: &Cell<bool>) {
    let say = |line: String| log.send_modify(|history| history.read(RUST, &line));
    let lock = atomix.lock("/lock").await.expect("a lock");
    while !is_over.get() {
        let guard = lock.lock().await.expect("the lock");
        let from = now();
        say(format!("holds {} {from} {}", guard.token(), from + guard.valid_for().as_secs_f64()));
        sleep(Duration::from_millis(50)).await;
        say(format!("stops {} {}", guard.token(), now()));
        guard.unlock().await.expect("a release");
    }
}

/// Repeats the faults until this time has passed.
async fn trial(length: Duration) {
    let mut trial = Trial::start().await;
    let builder = Atomix::builder().session_timeout(WAIT);
    let atomix = builder.connect(trial.cluster.addresses()).await.expect("a client");
    let tasks: DistributedTaskQueue<u64> =
        atomix.task_queue("/tasks", QueueSettings::default()).await.expect("a queue");
    ["lock", "lock", "lead", "work"].into_iter().for_each(|role| trial.start_caller(role));
    trial.await_history("leader", History::renewed).await;
    let mut standby =
        atomix.election("/primary").await.expect("an election").on_election().await.expect("a candidacy");

    let (log, began, mut rounds) = (trial.log.clone(), now(), 0);
    let (is_over, mut submitted) = (Cell::new(false), 0);
    let faults = async {
        while rounds == 0 || now() < began + length.as_secs_f64() {
            trial.disturb().await;
            rounds += 1;
        }
        is_over.set(true);
    };
    let submit = async {
        while !is_over.get() {
            tasks.submit(&submitted).await.expect("a task");
            submitted += 1;
            sleep(Duration::from_millis(150)).await;
        }
    };
    tokio::select! {
        ((), (), ()) = async { tokio::join!(faults, submit, contend(&atomix, &log, &is_over)) } => {}
        elected = standby.next() => panic!("the standby has taken over: {elected:?}"),
    }
    let ended = now();
    let is_drained = async || tasks.inspect().await.ok().filter(|queue| queue.ready + queue.in_hand == 0);
    until("the end of all tasks", WAIT, is_drained).await.expect("an empty queue");
    trial.await_history("renewal", |history| history.renewed().filter(|renewed| *renewed > ended)).await;
    println!(
        "{:.0} s: {rounds} rolling restarts, {} kills, {rounds} frozen holders",
        ended - began,
        2 * rounds
    );
    log.borrow().check(submitted, RUST + 1);
    trial.cluster.stop().await.expect("the end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs python3 and /usr/sbin/nginx"]
async fn callers_behind_nginx_keep_what_they_hold_through_restarts() {
    trial(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes"]
async fn callers_behind_nginx_keep_what_they_hold_for_ten_minutes() {
    trial(Duration::from_mins(10)).await;
}
