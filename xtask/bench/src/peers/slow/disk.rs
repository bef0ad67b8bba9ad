//! Simulates a slow disk by delaying each sync with strace. Because strace intercepts system calls, this also
//! works for Go programs, which bypass the C library.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use harness::figures::Figures;
use harness::task::{Context as _, Result};
use tempfile::TempDir;

use crate::measure::machine::{PIECE, RawFile, counter};

/// Time that is added to each sync.
pub(super) const DELAY: Duration = Duration::from_millis(2);
const SYNCS: &str = "fsync,fdatasync";
/// Calls with which each thread of glibc or Go begins. strace stops a new thread at every call, until the
/// thread has made a traced one. Without these, a thread that never syncs would be many times slower.
const FIRST_CALLS: &str = "set_robust_list,sigaltstack";
const TRACE: &str = "syncs";
const PROBES: u64 = 100;

/// Returns a command that runs `plain` with slow syncs, and lists them in `folder`.
pub(crate) fn slowed(plain: &Command, folder: &Path) -> Command {
    let mut strace = Command::new("strace");
    // With `-D`, the program keeps the process id. So it gets the signals, and its processor time is read.
    strace.args(["-D", "-f", "--seccomp-bpf", "-qq", "-e", "signal=none", "-o"]).arg(folder.join(TRACE));
    strace.args(["-e", &format!("trace={SYNCS},{FIRST_CALLS}")]);
    strace.args(["-e", &format!("inject={SYNCS}:delay_exit={}", DELAY.as_micros())]);
    strace.arg(plain.get_program()).args(plain.get_args());
    strace
}

/// Returns how many syncs of the program with this folder were delayed so far.
pub(crate) fn delayed_syncs(folder: &Path) -> Result<usize> {
    Ok(fs::read_to_string(folder.join(TRACE))?.matches("(DELAYED)").count())
}

/// Returns the median time of a slow sync below `data`.
pub(super) fn sync_time(data: &Path) -> Result<Duration> {
    let folder = TempDir::with_prefix_in("peer-bench-", data)?;
    let mut plain = Command::new(std::env::current_exe()?);
    plain.arg("syncs").arg(folder.path().join("log"));
    let output = slowed(&plain, folder.path()).output().context("slow syncs need `apt install strace`")?;
    ensure!(output.status.success(), "syncs under strace: {}", String::from_utf8_lossy(&output.stderr));
    Ok(Duration::from_secs_f64(String::from_utf8(output.stdout)?.trim().parse()?))
}

/// Runs under strace, and prints the median seconds of a sync. Fails if strace also stops other calls.
pub(crate) fn probe(file: &Path) -> Result<()> {
    let stops = std::thread::spawn(|| {
        for _ in 0..PROBES {
            std::hint::black_box(rustix::process::getppid());
        }
        counter("/proc/thread-self/status", "voluntary_ctxt_switches")
    });
    let stops = stops.join().map_err(|_| "a thread has panicked")??;
    ensure!(stops < PROBES, "strace stops calls other than syncs: {stops} stops in {PROBES} calls");
    let mut log = RawFile::new(File::create_new(file)?, PIECE as u64)?;
    let mut figures = Figures::default();
    for _ in 0..PROBES {
        let begin = Instant::now();
        log.append(&[1; 256])?;
        figures.add(begin, Instant::now());
    }
    println!("{}", figures.milliseconds(0.5) / 1e3);
    Ok(())
}
