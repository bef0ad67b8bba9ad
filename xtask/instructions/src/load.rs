//! The client and the workloads that it runs. The keys and values match those in the comparison with etcd.

use std::fmt;
use std::time::Duration;

use atomix::{Atomix, DistributedMap};
use clap::ValueEnum;
use harness::task::Result;
use tokio::runtime::{Builder, Runtime};

const KEYS: usize = 10_000;
const VALUE_BYTES: usize = 256;
/// Operations that start together. The next wave starts when all have ended, so batches have a steady size.
const WAVE: usize = 64;
/// Distance between the keys of two operations. It is a prime, so a load uses no key twice.
const STRIDE: usize = 7_919;

/// The function in which callgrind counts the client. The client has one thread, so that is all its work.
pub(crate) const COUNTED: &str = "instructions::load::counted";

type Map = DistributedMap<String, String>;

/// A method of a map.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Load {
    Put,
    Set,
    Get,
    /// `put` with one request in flight, which shows the fixed cost of the event loop.
    SinglePut,
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl Load {
    /// Returns how many operations the load has, and how many of them start together.
    pub(crate) fn size(self) -> (usize, usize) {
        match self {
            Load::Put | Load::Set | Load::Get => (100 * WAVE, WAVE),
            Load::SinglePut => (1_000, 1),
        }
    }

    pub(crate) fn run(self, address: &str) -> Result<()> {
        let runtime = runtime()?;
        let (atomix, map) = runtime.block_on(connect(address))?;
        let keys: Vec<String> = (0..self.size().0).map(|operation| key(operation * STRIDE % KEYS)).collect();
        // The first writes of a handle find out what the servers know.
        runtime.block_on(self.waves(&map, &keys[..2]))?;
        counted(&mut || runtime.block_on(self.waves(&map, &keys)))?;
        Ok(runtime.block_on(atomix.close())?)
    }

    async fn waves(self, map: &Map, keys: &[String]) -> Result<()> {
        let value = "v".repeat(VALUE_BYTES);
        let is_whole = |found: Option<String>| found.is_some_and(|found| found.len() == VALUE_BYTES);
        for wave in keys.chunks(self.size().1) {
            match self {
                Load::Put | Load::SinglePut => {
                    for put in Vec::from_iter(wave.iter().map(|key| map.put(key, &value))) {
                        ensure!(is_whole(put.await?), "a key has lost its value");
                    }
                }
                Load::Set => {
                    for set in Vec::from_iter(wave.iter().map(|key| map.set(key, &value))) {
                        set.await?;
                    }
                }
                Load::Get => {
                    for get in Vec::from_iter(wave.iter().map(|key| map.get(key))) {
                        ensure!(is_whole(get.await?), "a key has lost its value");
                    }
                }
            }
        }
        Ok(())
    }
}

/// Gives each key a value.
pub(crate) async fn fill(address: &str) -> Result<()> {
    let (atomix, map) = connect(address).await?;
    Load::Set.waves(&map, &Vec::from_iter((0..KEYS).map(key))).await?;
    Ok(atomix.close().await?)
}

pub(crate) fn runtime() -> Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

#[inline(never)]
fn counted(work: &mut dyn FnMut() -> Result<()>) -> Result<()> {
    // Without this, the call would be a jump, and callgrind would see this function end at once.
    std::hint::black_box(work())
}

async fn connect(address: &str) -> Result<(Atomix, Map)> {
    let atomix = Atomix::builder().session_timeout(Duration::from_secs(60)).connect([address]).await?;
    let map = atomix.map("/bench").await?;
    Ok((atomix, map))
}

fn key(number: usize) -> String {
    format!("/pb/key-{number:012}")
}
