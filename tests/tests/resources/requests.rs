//! Runs five processes that find each other through a group, and send requests over a message bus while some
//! of them suffer faults.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix::{Atomix, BusError, Cluster, DistributedMembershipGroup};
use atomix_tests::{Cable, ClusterExt as _, Process};
use atomix_transport_tcp::TcpTransport;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Set for the processes: the name of the process, and where the servers listen.
const PEER: &str = "ATOMIX_TEST_PEER";
const NAMES: [&str; 5] = ["ada", "bob", "eve", "kim", "lee"];
/// Longest time for a request.
const LIMIT: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(10);

/// One of the processes. It says what it does on its standard output, and is told on its standard input when
/// to cut its network, and when to stop.
async fn serve(name: &str, servers: &str) {
    let cable = Cable::new(Arc::new(TcpTransport::default())).only_to(servers.split(','));
    let builder = Atomix::builder().transport(Arc::new(cable.clone()));
    let client = builder.session_timeout(Duration::from_secs(2)).connect(servers.split(',')).await;
    let client = client.expect("connected");
    let bus = client.bus("/requests").await.expect("opens");
    bus.open("127.0.0.1:0").await.expect("listens");
    let mut requests = bus.consumer::<(String, u64), u64>(name).await.expect("registered");
    let answering = tokio::spawn(async move {
        while let Ok(request) = requests.next().await {
            let (caller, number) = request.message().clone();
            println!("handled {caller} {number}");
            // The caller may be gone.
            let _ = request.reply(&number);
        }
    });
    let group: DistributedMembershipGroup = client.group("/peers").await.expect("opens");
    _ = group.join_as(name, &()).await.expect("joined");
    let peers = group.view().await.expect("followed");

    let stops = Arc::new(AtomicBool::new(false));
    let told = stops.clone();
    tokio::task::spawn_blocking(move || {
        for command in std::io::stdin().lines().map_while(Result::ok) {
            match &*command {
                "cut" => cable.cut(),
                "mend" => cable.mend(),
                _ => told.store(true, Ordering::Relaxed),
            }
        }
    });
    let mut asked = JoinSet::new();
    let mut number = 0;
    while !stops.load(Ordering::Relaxed) {
        for peer in peers.all().expect("the view works").iter().filter(|peer| peer.id() != name) {
            number += 1;
            println!("asked {number}");
            let request =
                bus.producer(peer.id()).with_timeout(LIMIT).send::<_, u64>(&(name.to_owned(), number));
            asked.spawn(tell_end(number, peer.id().to_owned(), request));
        }
        sleep(PAUSE).await;
    }
    while asked.join_next().await.is_some() {}
    println!("rests");
    answering.await.expect("no panic");
}

async fn tell_end(number: u64, peer: String, request: impl Future<Output = Result<u64, BusError>>) {
    let begin = Instant::now();
    let end = match request.await {
        Ok(answer) => {
            assert_eq!(answer, number);
            "answered"
        }
        Err(error) if error.is_not_done() => "not-handled",
        Err(error) if error.is_unknown() => "unknown",
        Err(error) => panic!("{error}"),
    };
    println!("ended {number} {end} {peer} {}", begin.elapsed().as_millis());
}

/// Waits until each of these processes has an answer from each other one, after what it has said until now.
async fn answer_each_other(peers: &BTreeMap<&str, Process>) {
    let said: BTreeMap<&str, usize> = peers.iter().map(|(name, peer)| (*name, peer.said().len())).collect();
    let has_answer = |name: &str, other: &str| {
        let said_since = &peers[name].said()[said[name]..];
        said_since.iter().any(|line| line.contains(&format!(" answered {other} ")))
    };
    let all = async {
        while !peers.keys().all(|one| peers.keys().all(|other| one == other || has_answer(one, other))) {
            sleep(PAUSE).await;
        }
    };
    timeout(Duration::from_secs(60), all).await.expect("all answer each other");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_between_processes_has_a_true_end() {
    if let Some((name, servers)) = env::var(PEER).ok().as_deref().and_then(|peer| peer.split_once(' ')) {
        return serve(name, servers).await;
    }
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    let servers = cluster.address_list();
    let test = "resources::requests::every_request_between_processes_has_a_true_end";
    let start = |name| (name, Process::start(test, PEER, &format!("{name} {servers}")));
    let mut peers: BTreeMap<&str, Process> = NAMES.into_iter().map(start).collect();
    answer_each_other(&peers).await;

    let killed = peers.remove("ada").expect("it runs");
    killed.signal("-KILL");
    peers["bob"].signal("-STOP");
    peers.get_mut("eve").expect("it runs").tell("cut");
    // The sessions of all three end meanwhile.
    sleep(Duration::from_secs(4)).await;
    peers["bob"].signal("-CONT");
    peers.get_mut("eve").expect("it runs").tell("mend");
    answer_each_other(&peers).await;

    for peer in peers.values_mut() {
        peer.tell("stop");
    }
    for peer in peers.values() {
        peer.says("rests").await;
    }
    check(&killed, &peers);
}

/// Every request has an end, which tells the truth, and none was handled twice.
fn check(killed: &Process, peers: &BTreeMap<&str, Process>) {
    let mut handled = BTreeSet::new();
    for line in peers.values().chain([killed]).flat_map(Process::said) {
        if let Some(request) = line.strip_prefix("handled ") {
            assert!(handled.insert(request.to_owned()), "{request} was handled twice");
        }
    }
    for (name, peer) in peers {
        let said = peer.said();
        let mut counts = BTreeMap::new();
        let mut longest = 0;
        for line in &said {
            if let ["ended", number, end, _, took] = line.split(' ').collect::<Vec<_>>()[..] {
                let is_handled = handled.contains(&format!("{name} {number}"));
                assert!(
                    end == "unknown" || is_handled == (end == "answered"),
                    "{name}: {line}, handled: {is_handled}"
                );
                *counts.entry(end.to_owned()).or_insert(0) += 1;
                longest = longest.max(took.parse().expect("a number"));
            }
        }
        let asked = said.iter().filter(|line| line.starts_with("asked ")).count();
        println!(
            "{name}: {asked} requests, {counts:?}, the longest took {longest} ms of {} ms",
            LIMIT.as_millis()
        );
        assert_eq!(counts.values().sum::<usize>(), asked, "some requests of {name} have no end");
    }
}
