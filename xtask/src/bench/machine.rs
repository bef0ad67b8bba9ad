//! Durable writes of this machine's disk, and processor time, context switches and memory of processes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use atomix_cli::cluster::Cluster;

use crate::task::{Context as _, Result};

/// Zeros are written in pieces of this length.
pub(super) const PIECE: usize = 1 << 20;
/// Length of one durable write.
const WRITE_BYTES: usize = 4 << 10;
/// Writes until the file is overwritten from its beginning.
const WRITES: u64 = 4_096;

/// Returns how many times per second 4 KiB are written and synced, in a zero-filled file in a directory.
pub(super) fn durable_writes_per_second(directory: &Path, for_at_least: Duration) -> Result<f64> {
    let file = tempfile::tempfile_in(directory)?;
    let mut file = RawFile::new(file, WRITES * WRITE_BYTES as u64, WRITE_BYTES)?;
    let begin = Instant::now();
    let mut writes = 0_u32;
    while begin.elapsed() < for_at_least {
        file.append(1)?;
        writes += 1;
    }
    Ok(f64::from(writes) / begin.elapsed().as_secs_f64())
}

/// A zero-filled file that batches of one length overwrite, from its beginning on.
pub(super) struct RawFile {
    pub(super) file: File,
    length: u64,
    at: u64,
    batch: Vec<u8>,
}

impl RawFile {
    /// Fills an empty file with zeros.
    pub(super) fn new(file: File, length: u64, batch: usize) -> std::io::Result<RawFile> {
        let zeros = vec![0; PIECE];
        for at in (0..length).step_by(PIECE) {
            file.write_all_at(&zeros, at)?;
        }
        file.sync_all()?;
        Ok(RawFile { file, length, at: 0, batch: vec![0x5a; batch] })
    }

    /// Writes and syncs batches, and returns how long that took.
    pub(super) fn append(&mut self, batches: usize) -> std::io::Result<Duration> {
        let begin = Instant::now();
        for _ in 0..batches {
            self.file.write_all_at(&self.batch, self.at)?;
            self.file.sync_data()?;
            self.at = (self.at + self.batch.len() as u64) % self.length;
        }
        Ok(begin.elapsed())
    }
}

/// What processes have used since their start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// Processor time.
    pub(super) cpu: Duration,
    /// Voluntary and involuntary context switches of all their threads.
    pub(super) switches: u64,
}

impl Usage {
    /// Returns the sum over these processes.
    pub(super) fn of(pids: &[u32]) -> Self {
        Usage { cpu: pids.iter().copied().map(cpu).sum(), switches: pids.iter().copied().map(switches).sum() }
    }

    /// Returns the sum over the servers of a cluster.
    pub(super) fn of_servers(cluster: &Cluster) -> Self {
        Usage::of(&(0..cluster.size()).filter_map(|server| cluster.pid(server)).collect::<Vec<_>>())
    }

    /// Returns the difference to an earlier value.
    pub(super) fn since(self, earlier: Usage) -> Usage {
        Usage {
            cpu: self.cpu.saturating_sub(earlier.cpu),
            switches: self.switches.saturating_sub(earlier.switches),
        }
    }
}

/// Returns the resident memory of a process in bytes.
pub(super) fn resident(pid: u32) -> Result<u64> {
    Ok(counter(format!("/proc/{pid}/status"), "VmRSS").context("the server has ended")? << 10)
}

pub(super) fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Returns the number in a line `name: number` of a file in `/proc`.
pub(super) fn counter(file: impl AsRef<Path>, name: &str) -> Result<u64> {
    let text = fs::read_to_string(file)?;
    let mut rests = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    Ok(rests.find_map(|rest| rest.split_whitespace().next()).ok_or(format!("no counter {name}"))?.parse()?)
}

fn cpu(pid: u32) -> Duration {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The second field, the name, may hold spaces; user and system time are the 12th and 13th after it.
    let after_name = text.rsplit(')').next().unwrap_or_default();
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let ticks: u64 = fields.iter().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * 1_000 / rustix::param::clock_ticks_per_second())
}

fn switches(pid: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let names = ["voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"];
    threads
        .flat_map(|thread| names.map(|name| counter(thread.path().join("status"), name).unwrap_or(0)))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_of_this_process_grows() {
        let me = [std::process::id()];
        let before = Usage::of(&me);
        let begin = Instant::now();
        while Usage::of(&me).since(before).cpu < Duration::from_millis(20) {
            assert!(begin.elapsed() < Duration::from_secs(20), "no processor time is seen");
        }
        assert!(Usage::of(&me).switches > 0);
    }
}
