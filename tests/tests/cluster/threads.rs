//! Checks that servers run on dedicated threads, so that neither the application nor a resource's code can
//! stall them (W1, W2).

use std::sync::{Condvar, Mutex};
use std::time::Duration;

use atomix::doctor::{Doctor, Finding, Subject};
use atomix::resource::prelude::*;
use atomix::{Atomix, Cluster, Term};
use atomix_tests::{ClusterExt as _, relaxed};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

type Test<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Nothing here takes so long unless it hangs.
const WAIT: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

/// The gates that are open. Each test has its own.
static OPEN: (Mutex<Vec<String>>, Condvar) = (Mutex::new(Vec::new()), Condvar::new());

fn open(gate: &str) {
    OPEN.0.lock().expect("no panic").push(gate.into());
    OPEN.1.notify_all();
}

fn wait_at(gate: &String) {
    drop(OPEN.1.wait_while(OPEN.0.lock().expect("no panic"), |open| !open.contains(gate)));
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Gates {
    passed: u64,
}

#[resource(kind = "test/gates", handle = pub(super) DistributedGates)]
impl Gates {
    #[command(1)]
    fn pass(&mut self, gate: String) -> u64 {
        wait_at(&gate);
        self.passed += 1;
        self.passed
    }

    #[query(2)]
    fn look(&self, gate: String) -> u64 {
        wait_at(&gate);
        self.passed
    }
}

/// Starts servers over TCP. A pause of this machine must not cause an election.
async fn start(resource_timeout: Duration) -> Test<Cluster> {
    let cluster = Cluster::dev(3).registry(|registry| registry.with::<Gates>());
    let cluster = cluster.configure(move |_, builder| {
        builder.resource_timeout(resource_timeout).election_timeout(SECOND, 2 * SECOND)
    });
    Ok(cluster.await?)
}

async fn leadership(cluster: &Cluster) -> Test<(usize, Term)> {
    let leader = cluster.leader().await?;
    Ok((leader, cluster.running(leader).status().term))
}

async fn finding(cluster: &Cluster, subject: Subject) -> Test<Finding> {
    let doctor = Doctor::new(cluster.transport(), cluster.address_list().split(','));
    let looking = async {
        loop {
            let findings = doctor.examine().await.map(|report| report.findings).unwrap_or_default();
            match findings.into_iter().find(|finding| finding.subject == subject) {
                Some(finding) => return finding,
                None => sleep(PAUSE).await,
            }
        }
    };
    Ok(timeout(WAIT, looking).await?)
}

#[tokio::test]
async fn w1_servers_work_while_the_program_blocks_its_runtime_and_keeps_their_status() -> Test {
    let cluster = start(WAIT).await?;
    cluster.leader().await?;
    let statuses = [0, 1, 2].map(|server| cluster.running(server).statuses());
    let _kept = statuses.each_ref().map(|status| status.borrow());
    let addresses = cluster.addresses();
    let other_program = std::thread::spawn(move || {
        let writes = async {
            let counter = Atomix::connect(addresses).await?.long("/counter").await?;
            for round in 1..=10 {
                counter.set(round).await?;
                sleep(PAUSE).await;
            }
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(counter.get().await?)
        };
        tokio::runtime::Runtime::new()?.block_on(async { timeout(WAIT, writes).await })?
    });
    assert_eq!(other_program.join().expect("no panic").expect("it writes"), 10);
    Ok(())
}

#[tokio::test]
async fn w1_a_slow_command_costs_no_election_and_no_lock_and_the_doctor_names_it() -> Test {
    let cluster = start(WAIT).await?;
    let builder = || cluster.client_builder().session_timeout(Duration::from_secs(3));
    let holder = builder().connect(cluster.addresses()).await?;
    let guard = holder.lock("/lock").await?.lock().await?;
    let importer = builder().label("importer").connect(cluster.addresses()).await?;
    let gates: DistributedGates = importer.get("/gates").await?;
    let before = leadership(&cluster).await?;

    let passing = tokio::spawn(gates.pass("slow".into()));
    let found = finding(&cluster, Subject::SlowCall).await?;
    sleep(Duration::from_secs(3)).await;
    open("slow");
    assert_eq!(passing.await??, 1);
    for part in ["command 1 (", "of /gates", "importer"] {
        assert!(found.problem.contains(part), "{found:?}");
    }
    assert_eq!((leadership(&cluster).await?, guard.loss()), (before, None));
    Ok(())
}

#[tokio::test]
async fn socket_threads_serve_clients_and_peers_and_free_the_address_at_the_end() -> Test {
    let mut cluster = Cluster::dev(3).configure(|_, builder| relaxed(builder).socket_threads(2)).await?;
    let counter = cluster.client().await?.long("/counter").await?;
    for server in 0..3 {
        let additions = Vec::from_iter((0..500).map(|_| counter.add_and_get(1)));
        timeout(WAIT, cluster.stop(server)).await??;
        timeout(WAIT, cluster.restart(server)).await??;
        for addition in additions {
            timeout(WAIT, addition).await??;
        }
    }
    assert_eq!(counter.get().await?, 1_500);
    Ok(())
}

#[tokio::test]
async fn w2_a_hung_query_fails_and_its_server_hands_over_and_still_shuts_down() -> Test {
    let mut cluster = start(Duration::from_secs(2)).await?;
    let client = cluster.client().await?;
    let gates: DistributedGates = client.get("/gates").await?;
    let (hung, _) = leadership(&cluster).await?;

    let error = timeout(WAIT, gates.look("hung".into())).await?.unwrap_err();
    assert!(error.to_string().contains("did not return"), "{error}");
    open("free");
    assert_eq!(timeout(WAIT, gates.pass("free".into())).await??, 1);
    let found = finding(&cluster, Subject::HungResource).await?;
    assert!(found.problem.contains("query 2 (") && found.problem.contains("of /gates"), "{found:?}");
    assert!(!cluster.running(hung).status().is_ready() && cluster.leader().await? != hung);

    timeout(WAIT, cluster.stop(hung)).await??;
    timeout(WAIT, cluster.restart(hung)).await??;
    open("hung");
    Ok(())
}
