//! Tests a service that survives outages without restarting, and many clients that lose their network at the
//! same time.

use std::collections::BTreeMap;
use std::env;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use atomix::coordination::group::{Members, Status};
use atomix::{
    Atomix, ClientState, Cluster, DistributedLock, DistributedMap, DistributedMembershipGroup, GroupMember,
    MapChange, SessionId,
};
use atomix_tests::{Cable, ClusterExt as _, Process};
use atomix_transport_tcp::TcpTransport;
use tokio::time::{Instant, sleep, timeout};

/// Set for the process of the service: where the servers listen.
const SERVERS: &str = "ATOMIX_TEST_SERVERS";
const PAUSE: Duration = Duration::from_millis(10);
const GROUP: &str = "/services";
/// The id of the service in the group.
const SERVICE: &str = "service";

/// Seconds without any server, without the service's network, and with the service frozen.
/// `ATOMIX_OUTAGES=60,20,30` sets others.
fn outages() -> Vec<Duration> {
    let seconds = env::var("ATOMIX_OUTAGES").unwrap_or("3,4,4".into());
    seconds.split(',').map(|seconds| Duration::from_secs(seconds.parse().expect("a number"))).collect()
}

fn now() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_micros()
}

/// The service. It says on its standard output what it does, and is told on its standard input when its
/// network is cut.
async fn serve(servers: &str) {
    let cable = Cable::new(Arc::new(TcpTransport::default()));
    let builder = Atomix::builder().transport(Arc::new(cable.clone()));
    let client = builder.session_timeout(Duration::from_secs(2)).connect(servers.split(',')).await;
    let client = client.expect("connected");
    let written = client.map("/written").await.expect("opens");
    let news = client.map("/news").await.expect("opens");
    let lock = client.lock("/work").await.expect("opens");
    let election = client.election("/service").await.expect("opens");
    let group = client.group(GROUP).await.expect("opens");
    _ = group.join_as(SERVICE, &()).await.expect("joined");
    let mut states = client.states();
    tokio::spawn(async move {
        while states.changed().await.is_ok() {
            println!("is {:?}", *states.borrow_and_update());
        }
    });
    tokio::spawn(write(written));
    tokio::spawn(read(client.clone(), news));
    tokio::spawn(work(lock));
    tokio::spawn(async move {
        let mut elections = election.on_election().await.expect("registered");
        loop {
            let leadership = elections.next().await.expect("the client recovers");
            println!("leads {:?}", leadership.epoch());
            leadership.lost().await;
        }
    });
    let commands = tokio::task::spawn_blocking(move || {
        for command in std::io::stdin().lines().map_while(Result::ok) {
            if command == "cut" { cable.cut() } else { cable.mend() }
        }
    });
    commands.await.expect("read to the end");
    drop(group);
}

/// Writes each number once, whatever becomes of it.
async fn write(written: DistributedMap<u64, u64>) {
    for number in 0.. {
        match written.put(&number, &number).await {
            Ok(_) => println!("write {number} done"),
            Err(error) if error.is_not_done() => println!("write {number} not-done"),
            Err(_) => println!("write {number} unknown"),
        }
        sleep(PAUSE).await;
    }
}

async fn read(client: Atomix, news: DistributedMap<u64, u64>) {
    loop {
        if let Ok(mut changes) = news.watch().await {
            println!("watch begins");
            let end = loop {
                match changes.next().await {
                    Ok(MapChange::Added { key, .. }) => println!("news {key}"),
                    Ok(other) => panic!("{other:?}"),
                    Err(end) => break end,
                }
            };
            println!("watch ends: {end}");
        }
        // Waits until the client has recovered.
        let _ = client.session().await;
    }
}

/// Works in small steps, each under the lock.
async fn work(lock: DistributedLock) {
    loop {
        if let Ok(guard) = lock.lock().await {
            let steps = async {
                for _ in 0..20 {
                    let began = now();
                    if !guard.valid_for().is_zero() {
                        println!("worked {began}");
                    }
                    sleep(PAUSE).await;
                }
            };
            let _ = guard.run(steps).await;
        }
        sleep(PAUSE).await;
    }
}

/// The process of the service.
struct Service(Process);

impl Service {
    /// Waits until it has written, read and worked after its first `before` lines.
    async fn works(&self, before: usize) {
        let works = async {
            loop {
                let said = self.0.said();
                let says = |what: &dyn Fn(&String) -> bool| said.iter().skip(before).any(what);
                if says(&|line| line.ends_with(" done"))
                    && says(&|line| line.starts_with("news"))
                    && says(&|line| line.starts_with("worked"))
                {
                    return;
                }
                sleep(PAUSE).await;
            }
        };
        timeout(Duration::from_secs(60), works).await.expect("the service works again");
    }
}

/// Changes a map again and again, which the service watches.
async fn tell(news: DistributedMap<u64, u64>) {
    for number in 0.. {
        news.put(&number, &number).await.expect("the observer's session lives");
        sleep(PAUSE).await;
    }
}

/// When the lock was held by another client than the service.
type Held = Arc<Mutex<Vec<Range<u128>>>>;

async fn compete(lock: DistributedLock, held: Held) {
    loop {
        let guard = lock.lock().await.expect("the observer's session lives");
        let began = now();
        if guard.run(sleep(5 * PAUSE)).await.is_ok() {
            held.lock().expect("no panic").push(began..now());
        }
        drop(guard);
        sleep(5 * PAUSE).await;
    }
}

#[derive(Clone, Copy, Debug)]
enum Outage {
    NoServerRuns,
    NetworkIsCut,
    ServiceIsFrozen,
}

impl Outage {
    async fn pass(self, lasts: Duration, cluster: &mut Cluster, service: &mut Service) {
        match self {
            Outage::NoServerRuns => {
                cluster.stop(0).await.expect("the server had not failed");
                sleep(lasts).await;
                cluster.start_stopped().await;
            }
            Outage::NetworkIsCut => {
                service.0.tell("cut");
                sleep(lasts).await;
                service.0.tell("mend");
            }
            Outage::ServiceIsFrozen => {
                service.0.signal("-STOP");
                sleep(lasts).await;
                service.0.signal("-CONT");
            }
        }
    }
}

// Rule: S14
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_goes_through_outages() {
    if let Ok(servers) = env::var(SERVERS) {
        return serve(&servers).await;
    }
    let mut cluster = Cluster::dev(1).await.expect("the cluster starts");
    let hour = Duration::from_secs(3_600);
    let builder = Atomix::builder().operation_timeout(hour).session_timeout(hour);
    let observer = builder.connect(cluster.addresses()).await.expect("connected");
    let written: DistributedMap<u64, u64> = observer.map("/written").await.expect("opens");
    let mut writes = written.with_queue(usize::MAX).watch().await.expect("watched");
    let telling = tokio::spawn(tell(observer.map("/news").await.expect("opens")));
    let held = Held::default();
    let competing = tokio::spawn(compete(observer.lock("/work").await.expect("opens"), held.clone()));
    let group: DistributedMembershipGroup = observer.group(GROUP).await.expect("opens");
    let members = group.view().await.expect("followed");
    let mut changes = group.on_status().await.expect("followed");
    let statuses = tokio::spawn(async move {
        while let Ok(member) = changes.next().await {
            println!("    the group says: {} is {:?}", member.id(), member.status());
        }
    });
    let mut service = Service(Process::start(
        "client::outages::a_service_goes_through_outages",
        SERVERS,
        &cluster.address_list(),
    ));
    service.works(0).await;

    let kinds = [Outage::NoServerRuns, Outage::NetworkIsCut, Outage::ServiceIsFrozen];
    for (outage, lasts) in kinds.into_iter().zip(outages()) {
        println!("{outage:?} for {lasts:?}");
        let before = service.0.said().len();
        outage.pass(lasts, &mut cluster, &mut service).await;
        service.works(service.0.said().len()).await;
        timeout(Duration::from_secs(60), is_member(&members)).await.expect("the service is a member again");
        summarise(&service.0.said()[before..]);
    }
    telling.abort();
    competing.abort();
    statuses.abort();
    assert!(service.0.runs(), "it ran all the time");
    let said = service.0.said();
    drop(service);

    written.put(&u64::MAX, &0).await.expect("done");
    let mut seen = BTreeMap::new();
    loop {
        match writes.next().await.expect("the observer's session lives") {
            MapChange::Added { key: u64::MAX, .. } => break,
            MapChange::Added { key, .. } => *seen.entry(key).or_insert(0) += 1,
            other => panic!("written twice: {other:?}"),
        }
    }
    check_writes(&said, &seen);
    check_news(&said);
    let held = held.lock().expect("no panic");
    for line in said.iter().filter_map(|line| line.strip_prefix("worked ")) {
        let at = line.parse().expect("a number");
        assert!(!held.iter().any(|held| held.contains(&at)), "both worked at {at}");
    }
}

/// Waits until the service is a member, and the only one.
async fn is_member(members: &Members<()>) {
    let lives = |member: &GroupMember| member.id() == SERVICE && member.status() == Status::Alive;
    while !matches!(members.all().as_deref(), Ok([member]) if lives(member)) {
        sleep(PAUSE).await;
    }
}

fn summarise(said: &[String]) {
    let count = |end: &str| said.iter().filter(|line| line.ends_with(end)).count();
    let (done, not_done, unknown) = (count(" done"), count(" not-done"), count(" unknown"));
    println!("    writes: {done} done, {not_done} not done, {unknown} unknown");
    let others = |line: &&String| ["is", "watch", "leads"].iter().any(|word| line.starts_with(word));
    said.iter().filter(others).for_each(|line| println!("    {line}"));
}

/// Every write took effect as the service was told, and at most once.
fn check_writes(said: &[String], seen: &BTreeMap<u64, usize>) {
    for line in said.iter().filter_map(|line| line.strip_prefix("write ")) {
        let (number, outcome) = line.split_once(' ').expect("two words");
        let times = seen.get(&number.parse().expect("a number")).copied().unwrap_or(0);
        let as_told = if outcome == "unknown" { times <= 1 } else { times == usize::from(outcome == "done") };
        assert!(as_told, "write {line}: it took effect {times} times");
    }
}

/// No change is missing, unless the end of a watch has reported it.
fn check_news(said: &[String]) {
    let mut last = None;
    for line in said {
        if line == "watch begins" {
            last = None;
        } else if let Some(number) = line.strip_prefix("news ") {
            let number: u64 = number.parse().expect("a number");
            assert!(last.is_none_or(|last| last + 1 == number), "{number} came after {last:?}");
            last = Some(number);
        }
    }
}

// Rule: S14
#[tokio::test(start_paused = true)]
async fn many_clients_recover_once_each() {
    many_clients_recover().await;
}

/// In virtual time, work takes no time, so it could never depose the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes ten seconds, and a quiet machine"]
async fn many_clients_that_recover_in_real_time_depose_no_leader() {
    many_clients_recover().await;
}

/// `ATOMIX_CLIENTS` sets their number.
async fn many_clients_recover() {
    let count = env::var("ATOMIX_CLIENTS").map_or(100, |count| count.parse().expect("a number"));
    let cluster = Cluster::dev(3).await.expect("the cluster starts");
    let cable = Cable::new(cluster.transport());
    let timeout = Duration::from_secs(2);
    let mut clients = Vec::new();
    for _ in 0..count {
        let builder = cluster.client_builder().transport(Arc::new(cable.clone())).session_timeout(timeout);
        clients.push(builder.connect(cluster.addresses()).await.expect("connected"));
    }
    let first = sessions(&clients, &[]).await;
    let leader = cluster.leader().await.expect("a leader");
    let term = cluster.running(0).status().term;
    cable.cut();
    sleep(timeout * 2).await;
    cable.mend();
    let mended = Instant::now();
    let second = sessions(&clients, &first).await;
    println!("{count} clients recovered within {:?}", mended.elapsed());
    sleep(timeout * 2).await;
    assert_eq!(sessions(&clients, &first).await, second, "some sessions ended again");
    assert_eq!(
        (cluster.leader().await.expect("a leader"), cluster.running(0).status().term),
        (leader, term),
        "the leader changed"
    );
}

/// The session of each client, once that is another than before.
async fn sessions(clients: &[Atomix], before: &[SessionId]) -> Vec<SessionId> {
    let mut sessions = Vec::new();
    for (number, client) in clients.iter().enumerate() {
        let mut states = client.states();
        let is_new = |state: &ClientState| matches!(state, ClientState::Connected { session } if before.get(number) != Some(session));
        let waiting = timeout(Duration::from_secs(60), states.wait_for(is_new));
        let state = *waiting.await.expect("in time").expect("the client lives");
        if let ClientState::Connected { session } = state {
            sessions.push(session);
        }
    }
    sessions
}
