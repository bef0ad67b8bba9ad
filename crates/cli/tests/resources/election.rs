//! Tests `atomix election`, which runs a command in only one of several competing processes.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use atomix::coordination::{Fence, Token};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::support::jobs::gone;
use crate::support::process::{Process, start};
use crate::support::run::{WAIT, run};
use crate::support::servers::{SHORT_SESSION, cluster};

/// Writes its epoch to the guarded resource every 10 ms. `$0` is the port, `$1` the candidate. The pause is a
/// read that times out, because `sleep` would start a process each time.
const WRITES: &str = r#"exec 3<>"/dev/tcp/127.0.0.1/$0"
while echo "write $ATOMIX_EPOCH $1" >&3 && read -r answer <&3; do read -r -t 0.01 <&3; done"#;

/// How the leading process is struck.
#[derive(Clone, Copy, Debug)]
enum Strike {
    Kill,
    /// Only `election run` stands still, not the command.
    Freeze,
    /// All of its processes stand still. The supervisor continues by itself, and ends the command.
    FreezeAll,
}

/// The candidates, and the writes to the guarded resource.
struct Race {
    all: String,
    port: String,
    writes: mpsc::UnboundedReceiver<(Leader, bool)>,
    candidates: Vec<Process>,
}

/// Who wrote last, and with which epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leader {
    epoch: u64,
    candidate: usize,
}

/// Starts the guarded resource, which checks the epoch of each write. Returns its port and the writes. `true`
/// marks a refused write.
async fn guarded() -> (String, mpsc::UnboundedReceiver<(Leader, bool)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port().to_string();
    let (sender, writes) = mpsc::unbounded_channel();
    let fence = Arc::new(Mutex::new(Fence::in_memory()));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, fence.clone(), sender.clone()));
        }
    });
    (port, writes)
}

async fn serve(
    stream: TcpStream,
    fence: Arc<Mutex<Fence>>,
    writes: mpsc::UnboundedSender<(Leader, bool)>,
) -> std::io::Result<()> {
    let mut requests = BufReader::new(stream);
    let mut line = String::new();
    while requests.read_line(&mut line).await? > 0 {
        let words: Vec<&str> = line.trim_end().split(' ').collect();
        let ["write", epoch, candidate] = words[..] else { panic!("{line}") };
        let epoch: u64 = epoch.parse().expect("an epoch");
        let leader = Leader { epoch, candidate: candidate.parse().expect("a number") };
        {
            let mut fence = fence.lock().expect("no panic before");
            let _ = writes.send((leader, fence.check(Token::from(epoch)).is_err()));
        }
        requests.get_mut().write_all(b"ok\n").await?;
        line.clear();
    }
    Ok(())
}

impl Race {
    fn candidate(&self, number: usize) -> Process {
        let options = ["election", "run", "/e", SHORT_SESSION, "--cluster", &self.all, "--"];
        start(&[&options, &["bash", "-c", WRITES, &self.port, &number.to_string()][..]].concat())
    }

    /// The next write: whose, and whether it was refused because a greater epoch had written.
    async fn write(&mut self) -> (Leader, bool) {
        timeout(WAIT, self.writes.recv()).await.expect("a write in time").expect("the resource serves")
    }

    /// Waits until another one writes than the leader with that epoch. Two commands never write in turn.
    async fn next_leader(&mut self, epoch: u64) -> Leader {
        loop {
            let (leader, refused) = self.write().await;
            assert!(!refused, "{leader:?} writes when another command has begun");
            if leader.epoch > epoch {
                return leader;
            }
        }
    }

    async fn strike(&mut self, old: Leader, strike: Strike) -> Leader {
        let running = &self.candidates[old.candidate];
        let run = running.pid();
        let started = descendants(running.pid());
        match strike {
            Strike::Kill => signal(run, Signal::KILL),
            Strike::Freeze => signal(run, Signal::STOP),
            Strike::FreezeAll => started.iter().chain([&run]).for_each(|pid| signal(*pid, Signal::STOP)),
        }
        let new = self.next_leader(old.epoch).await;
        match strike {
            Strike::Kill => self.candidates[old.candidate] = self.candidate(old.candidate),
            Strike::Freeze => signal(run, Signal::CONT),
            Strike::FreezeAll => {
                for pid in started {
                    gone(&pid.to_string()).await;
                }
                signal(run, Signal::CONT);
            }
        }
        new
    }
}

fn signal(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(pid.cast_signed()).expect("a process id");
    // What was started by the command comes and goes.
    let _ = kill_process(pid, signal);
}

/// All processes that a process has started, and theirs.
fn descendants(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let children = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let children: Vec<u32> = children
        .flat_map(|line| line.split(' ').filter_map(|pid| pid.parse().ok()).collect::<Vec<_>>())
        .collect();
    children.into_iter().flat_map(|child| [vec![child], descendants(child)].concat()).collect()
}

/// `ATOMIX_ROUNDS` sets how often the leading process is struck. Three is once in each way.
#[tokio::test]
async fn one_command_runs_whatever_happens_to_the_leading_process() {
    let rounds = std::env::var("ATOMIX_ROUNDS").map_or(3, |rounds| rounds.parse().expect("a number"));
    let (cluster, all) = cluster(1).await;
    let (port, writes) = guarded().await;
    let mut race = Race { all: all.clone(), port, writes, candidates: Vec::new() };
    race.candidates = (0..3).map(|number| race.candidate(number)).collect();
    let mut leader = race.next_leader(0).await;
    for strike in [Strike::Kill, Strike::Freeze, Strike::FreezeAll].into_iter().cycle().take(rounds) {
        let since = Instant::now();
        let next = race.strike(leader, strike).await;
        println!("{strike:?}: epoch {} writes after {:?}", next.epoch, since.elapsed());
        assert_ne!(next.candidate, leader.candidate);
        leader = next;
    }
    race.candidates.iter().for_each(|candidate| candidate.signal(Signal::TERM));
    for candidate in race.candidates {
        candidate.ended().await.check(130, &["interrupted"]);
    }
    run(&["exists", "/e", "--cluster", &all]).await.check(1, &["/e"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_command_that_ends_hands_over_and_its_exit_code_is_passed_on() {
    let (cluster, all) = cluster(1).await;
    let election = |command: &'static str| {
        start(&["election", "run", "/e", "--cluster", &all, "--", "sh", "-c", command])
    };
    let status = ["election", "status", "/e", "--cluster", &all];
    assert_eq!(run(&status).await.out, "no leader, 0 waiting\n");

    let mut first = election("echo $ATOMIX_EPOCH $ATOMIX_ELECTION_PATH; cat; exit 7");
    let line = first.line().await;
    let (epoch, path) = line.split_once(' ').expect("two words");
    assert_eq!(path, "/e");
    let told = run(&status).await.out;
    assert!(told.ends_with(&format!("leads with epoch {epoch}, 0 waiting\n")), "{told}");
    let mut second = election("echo $ATOMIX_EPOCH");
    first.close_stdin();
    first.ended().await.check(7, &[]);
    let later = second.line().await;
    assert!(later.parse::<u64>().expect("an epoch") > epoch.parse().expect("an epoch"));
    second.ended().await.check(0, &[]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn the_status_has_the_data_of_the_leader() {
    let (cluster, all) = cluster(1).await;
    let status = async |form: &[&str]| {
        run(&[&["election", "status", "/e", "--cluster", &all], form].concat()).await.out
    };
    for (data, text, json) in [
        (&["80"][..], "80", serde_json::json!("80")),
        (&["a\x1b\n"], r"a\u001b\n", serde_json::json!("a\x1b\n")),
        (&[r#"{"port":80}"#, "--json"], r#"{"port":80}"#, serde_json::json!({ "port": 80 })),
    ] {
        let run = ["election", "run", "/e", "--cluster", &all, "--data"];
        let mut leader = start(&[&run[..], data, &["--", "sh", "-c", "echo leads; cat"]].concat());
        leader.line().await;
        let printed = status(&[]).await;
        assert!(printed.ends_with(&format!("0 waiting\ndata: {text}\n")), "{printed}");
        let printed: serde_json::Value = serde_json::from_str(&status(&["--json"]).await).expect("JSON");
        assert_eq!(printed["leader"]["data"], json);
        leader.close_stdin();
        leader.ended().await.check(0, &[]);
    }
    cluster.stop().await.expect("stopped");
}
