//! What `/proc` reports about this machine and its processes.

use std::collections::BTreeMap;
use std::fs::{self, read_to_string};
use std::path::PathBuf;

use harness::task::Result;

use crate::measure::machine::{after, counter, cpu_micros, mib, micros, sum};

/// Counters that only grow. All but `servers_micros` cover the whole machine, with the clients.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) servers_micros: f64,
    pub(crate) busy_micros: f64,
    /// Idle time, including waits for the disk.
    pub(crate) idle_micros: f64,
    /// Time that the host of a virtual machine gave to others.
    pub(crate) stolen_micros: f64,
    pub(crate) switches: f64,
    pub(crate) disk_kib: f64,
}

impl Usage {
    /// Reads the counters. `servers` are process ids.
    pub(crate) fn now(servers: &[u32]) -> Result<Self> {
        let stat = read_to_string("/proc/stat")?;
        let mut usage = Usage {
            servers_micros: cpu_micros(servers)?,
            // User, nice, system, interrupts, soft interrupts.
            busy_micros: micros(after(&stat, "cpu ")?, &[0, 1, 2, 5, 6])?,
            idle_micros: micros(after(&stat, "cpu ")?, &[3, 4])?,
            stolen_micros: micros(after(&stat, "cpu ")?, &[7])?,
            switches: sum(after(&stat, "ctxt ")?, &[0])?,
            disk_kib: 0.0,
        };
        for disk in fs::read_dir("/sys/block")? {
            let disk = disk?.path();
            // Loop and mapped devices would count the same sectors again.
            if disk.join("device").exists() {
                usage.disk_kib += sum(&read_to_string(disk.join("stat"))?, &[6])? / 2.0;
            }
        }
        Ok(usage)
    }

    /// Returns a time as a percentage of all processor time.
    pub(crate) fn percent(self, micros: f64) -> f64 {
        100.0 * micros / (self.busy_micros + self.idle_micros + self.stolen_micros)
    }

    /// Returns the growth since `before`, per operation.
    pub(crate) fn per_operation(self, before: Self, operations: f64) -> Self {
        Usage {
            servers_micros: (self.servers_micros - before.servers_micros) / operations,
            busy_micros: (self.busy_micros - before.busy_micros) / operations,
            idle_micros: (self.idle_micros - before.idle_micros) / operations,
            stolen_micros: (self.stolen_micros - before.stolen_micros) / operations,
            switches: (self.switches - before.switches) / operations,
            disk_kib: (self.disk_kib - before.disk_kib) / operations,
        }
    }
}

/// Names the processor, the memory and the kernel.
pub(crate) fn describe() -> Result<String> {
    let processors = read_to_string("/proc/cpuinfo")?;
    let model = after(&processors, "model name\t: ").unwrap_or(std::env::consts::ARCH);
    let cores = std::thread::available_parallelism()?;
    let gib = mib(counter("/proc/meminfo", "MemTotal")? << 10) / 1024.0;
    let kernel = read_to_string("/proc/sys/kernel/osrelease")?;
    Ok(format!("{cores} cores ({model}), {gib:.0} GiB, Linux {}", kernel.trim()))
}

/// Processor time of each thread of a process, in nanoseconds.
pub(crate) struct ThreadTimes(BTreeMap<PathBuf, f64>);

impl ThreadTimes {
    pub(crate) fn now(pid: u32) -> Result<Self> {
        let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten().map(|thread| thread.path());
        // A thread may end at any moment.
        let time = |thread: PathBuf| {
            let nanos = sum(&read_to_string(thread.join("schedstat")).ok()?, &[0]).ok()?;
            Some((thread, nanos))
        };
        Ok(ThreadTimes(threads.filter_map(time).collect()))
    }

    /// Returns the percentage of the time since `before` that the busiest thread has taken.
    pub(crate) fn busiest_percent(&self, before: &Self) -> f64 {
        let times = self.0.iter().map(|(thread, nanos)| nanos - before.0.get(thread).unwrap_or(&0.0));
        100.0 * times.clone().fold(0.0, f64::max) / times.sum::<f64>()
    }
}
