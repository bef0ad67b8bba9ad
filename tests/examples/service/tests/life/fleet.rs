//! Runs the service's processes, and plays the roles of the orchestrator and the load balancer.

use std::fs::File;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix::{MemberKind, Status, cluster_status};
use atomix_cli::cluster::{free_addresses, until};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Nothing here takes this long unless it hangs.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// The web addresses to which the load balancer sends requests.
pub(crate) type Targets = Arc<Mutex<Vec<String>>>;

/// Where an instance runs. Its data directory has the name of its address.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) address: String,
    pub(crate) web: String,
}

pub(crate) struct Fleet {
    folder: TempDir,
    running: Vec<(Place, Child)>,
    pub(crate) targets: Targets,
}

/// Returns the status code and the body of an answer.
pub(crate) async fn request(web: &str, line: &str, body: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(web).await.ok()?;
    let request = format!("{line} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    Some((answer.split(' ').nth(1)?.parse().ok()?, answer.split_once("\r\n\r\n")?.1.into()))
}

pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_example-service"));
    command.env_clear().env("NO_COLOR", "1").env("RUST_LOG", "info").kill_on_drop(true);
    command
}

impl Fleet {
    /// Returns a fleet without instances. The settings are further lines of their file.
    pub(crate) fn new(settings: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let settings = format!("cluster-name = \"shop\"\n{settings}\n");
        std::fs::write(folder.path().join("atomix.toml"), settings).unwrap();
        Fleet { folder, running: Vec::new(), targets: Targets::default() }
    }

    pub(crate) fn places(&self) -> Vec<Place> {
        self.running.iter().map(|(place, _)| place.clone()).collect()
    }

    /// Starts instances with new addresses and empty disks.
    pub(crate) async fn add(&mut self, count: usize) {
        let addresses = free_addresses(2 * count).unwrap();
        let places = addresses.chunks(2).map(|pair| Place { address: pair[0].clone(), web: pair[1].clone() });
        self.start(&Vec::from_iter(places)).await;
    }

    /// Starts instances at once, and waits until they are ready. The seeds are what the service's DNS name has.
    pub(crate) async fn start(&mut self, places: &[Place]) {
        let seeds = Vec::from_iter(self.places().iter().chain(places).map(|place| place.address.clone()));
        for place in places {
            let directory = self.folder.path().join(&place.address);
            let log = File::options().create(true).append(true).open(format!("{}.log", directory.display()));
            let process = command()
                .env("ATOMIX_CONFIG", self.folder.path().join("atomix.toml"))
                .env("ATOMIX_SEEDS", seeds.join(","))
                .env("ATOMIX_DATA_DIR", directory)
                .env("ATOMIX_LISTEN", &place.address)
                .env("SHOP_LISTEN", &place.web)
                .stdout(log.unwrap())
                .spawn();
            self.running.push((place.clone(), process.unwrap()));
        }
        for place in places {
            let is_ready = async || request(&place.web, "GET /ready", "").await.filter(|it| it.0 == 200);
            until("a ready instance", LIMIT, is_ready).await.unwrap();
            self.targets.lock().unwrap().push(place.web.clone());
        }
    }

    /// Sends a signal to these instances at once, and waits for their end.
    pub(crate) async fn end(&mut self, places: &[Place], signal: Signal) {
        self.signal(places, signal).await;
    }

    /// Sends a signal to these instances at once. The future waits for their end.
    pub(crate) fn signal(&mut self, places: &[Place], signal: Signal) -> impl Future<Output = ()> + use<> {
        let is_meant = |web: &String| places.iter().any(|place| place.web == *web);
        self.targets.lock().unwrap().retain(|web| !is_meant(web));
        let ending = Vec::from_iter(self.running.extract_if(.., |(place, _)| is_meant(&place.web)));
        for (_, process) in &ending {
            kill_process(Pid::from_raw(process.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
        }
        async move {
            for (_, mut process) in ending {
                let status = timeout(LIMIT, process.wait()).await.unwrap().unwrap();
                assert!(status.success() || signal == Signal::KILL, "{status}");
            }
        }
    }

    /// Waits until three running instances are the voters. Returns them, the leader first.
    pub(crate) async fn voters(&self) -> Vec<Place> {
        let places = self.places();
        let voters_of = |status: Status| {
            let mut voters = Vec::from_iter(status.members.iter().filter(|it| it.kind == MemberKind::Voter));
            voters.sort_by_key(|voter| Some(voter.id) != status.leader);
            let place_of = |address: &str| places.iter().find(|place| place.address == address).cloned();
            let voters: Vec<Place> =
                voters.iter().map(|voter| place_of(voter.peer_address.as_str())).collect::<Option<_>>()?;
            let is_final = !status.joint && status.commit_index >= status.configuration_index;
            (status.role == "leader" && is_final && voters.len() == 3).then_some(voters)
        };
        let look = async || {
            for place in &places {
                if let Some(voters) = cluster_status(&place.address).await.ok().and_then(voters_of) {
                    return Some(voters);
                }
            }
            None
        };
        until("three voters that run", LIMIT, look).await.unwrap()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.running.iter().for_each(|(place, _)| print_log(self.folder.path(), place));
        }
    }
}

fn print_log(folder: &Path, place: &Place) {
    let log = std::fs::read_to_string(folder.join(format!("{}.log", place.address))).unwrap_or_default();
    let lines = Vec::from_iter(log.lines());
    println!("-- {}\n{}", place.address, lines[lines.len().saturating_sub(30)..].join("\n"));
}
