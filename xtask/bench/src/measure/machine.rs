//! Measures the machine itself: the time of raw disk syncs, and the CPU time and memory that processes use.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use harness::task::Result;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Zeros are written in pieces of this length.
pub(crate) const PIECE: usize = 1 << 20;

/// A file that is filled with zeros in advance. Appends wrap around at its end, so it does not grow.
#[derive(Debug)]
pub(crate) struct RawFile {
    file: File,
    length: u64,
    at: u64,
}

impl RawFile {
    /// Fills an empty file with zeros.
    pub(crate) fn new(file: File, length: u64) -> Result<RawFile> {
        let zeros = vec![0; PIECE];
        for at in (0..length).step_by(PIECE) {
            file.write_all_at(&zeros, at)?;
        }
        file.sync_all()?;
        Ok(RawFile { file, length, at: 0 })
    }

    /// Writes bytes with one call, and syncs them.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        if self.at + bytes.len() as u64 > self.length {
            self.at = 0;
        }
        self.file.write_all_at(bytes, self.at)?;
        self.at += bytes.len() as u64;
        Ok(self.file.sync_data()?)
    }

    /// Appends the same bytes several times, and returns how long that took.
    pub(crate) fn repeat(&mut self, bytes: &[u8], times: usize) -> Result<Duration> {
        let begin = Instant::now();
        for _ in 0..times {
            self.append(bytes)?;
        }
        Ok(begin.elapsed())
    }
}

/// Raises the limit of open files. Servers that start afterwards inherit it.
pub(crate) fn allow_connections() -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}

/// Returns the resident memory of a process.
pub(crate) fn resident_mib(pid: u32) -> Result<f64> {
    let kib = counter(format!("/proc/{pid}/status"), "VmRSS");
    Ok(mib(kib.map_err(|problem| format!("the server has ended: {problem}"))? << 10))
}

/// Converts bytes to MiB.
pub(crate) fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Returns the processor time that these processes have used since their start, in microseconds.
pub(crate) fn cpu_micros(pids: &[u32]) -> Result<f64> {
    // User and system time, counted from the end of the program's name.
    let of_stat = |stat: String| micros(stat.rsplit(')').next().unwrap_or_default(), &[11, 12]);
    pids.iter().map(|pid| of_stat(fs::read_to_string(format!("/proc/{pid}/stat"))?)).sum()
}

/// Returns the number in a line `name: number` of a file in `/proc`.
pub(crate) fn counter(file: impl AsRef<Path>, name: &str) -> Result<u64> {
    Ok(sum(after(&fs::read_to_string(file)?, &format!("{name}:"))?, &[0])? as u64)
}

/// Returns the sum of some columns of clock ticks, in microseconds.
pub(crate) fn micros(line: &str, columns: &[usize]) -> Result<f64> {
    Ok(sum(line, columns)? * 1e6 / rustix::param::clock_ticks_per_second() as f64)
}

/// Returns the rest of the line that starts with `label`.
pub(crate) fn after<'a>(text: &'a str, label: &str) -> Result<&'a str> {
    Ok(text.lines().find_map(|line| line.strip_prefix(label)).ok_or(format!("/proc has no `{label}`"))?)
}

/// Returns the sum of some columns of a line.
pub(crate) fn sum(line: &str, columns: &[usize]) -> Result<f64> {
    let number = |column: &usize| line.split_whitespace().nth(*column)?.parse::<f64>().ok();
    Ok(columns.iter().map(number).sum::<Option<f64>>().ok_or(format!("unexpected counters: {line}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_of_this_process_grows() {
        let me = [std::process::id()];
        let before = cpu_micros(&me).expect("counted");
        let begin = Instant::now();
        while cpu_micros(&me).expect("counted") - before < 20_000.0 {
            assert!(begin.elapsed() < Duration::from_secs(20), "no processor time is seen");
        }
    }
}
