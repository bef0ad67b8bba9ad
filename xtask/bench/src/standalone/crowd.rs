//! `cargo xtask bench crowd`: measures how other clients are affected when the leader has many idle
//! connections and slow writers.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use atomix_cli::cluster::Cluster;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::{BootNonce, GroupId};
use harness::load::{Load, WAIT, Writes};
use harness::task::{Context as _, Result};
use tokio::task::spawn_blocking;

use super::leadership;
use super::table::print_table;
use crate::measure::machine::resident_mib;
use crate::measure::rounds::{median, ratios, spread};

const IDLE: usize = 2_000;
const SLOW: usize = 200;
/// Length of the frame that a slow writer begins.
const FRAME: u32 = 1 << 20;
/// A slow writer sends this many bytes after each pause.
const PIECE: usize = 256;
const PAUSE: Duration = Duration::from_millis(200);
/// The measured writers. They write little, because the growth of the log counts as growth of memory.
const STEADY: Writes = Writes { writers: 8, keys: 1, bytes: 32..33, pace: Duration::from_millis(10) };
const ROUNDS: usize = 5;
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(5);
const GROWTH_MIB: f64 = 64.0;
/// Greatest factor by which the 99th percentile may grow.
const WANTED: f64 = 2.0;

/// Measures. Returns whether memory and latency stayed within their bounds, the leader stayed, and no write
/// failed.
pub(super) async fn run(cluster: &Cluster) -> Result<bool> {
    println!("crowd: three server processes, {} writers with a put per {:?}", STEADY.writers, STEADY.pace);
    println!(
        "at the leader: {IDLE} idle connections, and {SLOW} that send {PIECE} B of a frame per {PAUSE:?}"
    );
    let mut load = Load::on(cluster, "/bench/crowd", STEADY);
    load.progress(1_000).await?;
    let first @ (leader, _) = leadership(cluster).await?;
    let pid = cluster.pid(leader).ok_or("the leader has ended")?;
    // All rounds are compared with the start, because a later crowd reuses the memory of an earlier one.
    let before = resident_mib(pid)?;
    let mut rows = Vec::new();
    let mut alone = Vec::new();
    let mut crowded = Vec::new();
    let mut growth = 0.0;
    for round in 0..ROUNDS {
        alone.push(load.measure(WARM_UP, MEASURED).await?.milliseconds(0.99));
        let address = cluster.addresses().remove(leader);
        let without = resident_mib(pid)?;
        let crowd =
            spawn_blocking(move || (0..SLOW + IDLE).map(|_| connect(&address)).collect::<Result<Vec<_>>>());
        let crowd = crowd.await?.context("the crowd can't connect")?;
        load.figures().await?;
        let (crowd, most) =
            spawn_blocking(move || trickle(&crowd[..SLOW], pid).map(|most| (crowd, most))).await??;
        crowded.push(load.figures().await?.milliseconds(0.99));
        crowd.iter().try_for_each(check_open)?;
        growth = f64::max(growth, most - before);
        rows.push(vec![
            ("p99 ms alone", format!("{:.2}", alone[round])),
            ("p99 ms crowded", format!("{:.2}", crowded[round])),
            ("MiB alone", format!("{without:.1}")),
            ("MiB crowded", format!("{most:.1}")),
            ("still open", crowd.len().to_string()),
            ("term", leadership(cluster).await?.1.to_string()),
        ]);
    }
    load.stop().await;
    let last = leadership(cluster).await?;
    let ratios = ratios(&crowded, &alone);
    print_table(&rows);
    println!(
        "the leader grew by {growth:.1} MiB from {before:.1}, log included; less than {GROWTH_MIB} is wanted"
    );
    println!("term {} before, {} after; {} writes failed", first.1, last.1, load.failed());
    println!("ratio of p99: {}, at most {WANTED} is wanted", spread(&ratios, 2));
    Ok(growth < GROWTH_MIB && first == last && median(&ratios) <= WANTED && load.failed() == 0)
}

/// Returns the header of a TCP frame. The transport itself can't send a part of a frame.
fn header(length: u32, checksum: u32) -> Vec<u8> {
    [*b"AtxF", length.to_le_bytes(), checksum.to_le_bytes()].concat()
}

/// Connects, and completes the handshake of a client.
fn connect(address: &str) -> Result<TcpStream> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(WAIT))?;
    let hello = Frame::Hello(Hello::of_client(None, BootNonce(0))).encode(GroupId::DEFAULT);
    socket.write_all(&[header(hello.len() as u32, crc32c::crc32c(&hello)), hello.into()].concat())?;
    let mut words = [[0; 4]; 3];
    socket.read_exact(words.as_flattened_mut())?;
    let mut answer = vec![0; u32::from_le_bytes(words[1]) as usize];
    socket.read_exact(&mut answer)?;
    let answer = Frame::decode(&answer.into())?;
    ensure!(matches!(answer, Frame::Hello(_)), "the leader answered a handshake with {answer:?}");
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Sends pieces of a frame on each socket for the measured time. Returns the most memory of the leader
/// in MiB.
fn trickle(sockets: &[TcpStream], leader: u32) -> Result<f64> {
    let begin = Instant::now();
    let mut piece = header(FRAME, 0);
    let mut most = 0.0;
    let mut due = begin;
    while begin.elapsed() < MEASURED {
        for mut socket in sockets {
            socket.write_all(&piece).context("a slow writer can't write")?;
            due += PAUSE / SLOW as u32;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        (piece, most) = (vec![7; PIECE], resident_mib(leader)?.max(most));
    }
    Ok(most)
}

/// Reads what the leader has sent, and fails if the end of the stream follows.
fn check_open(mut socket: &TcpStream) -> Result<()> {
    let read = socket.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    ensure!(read == Err(io::ErrorKind::WouldBlock), "the leader closed a connection of the crowd: {read:?}");
    Ok(())
}
