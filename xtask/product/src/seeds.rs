//! Runs the cluster simulator for many seeds in parallel.

use std::ops::Range;
use std::thread;

use atomix_testkit::sim::Profile;
use parking_lot::Mutex;

use crate::task::Result;

/// Silences the messages of panics. The simulator catches panics of the code under test, and reports them as
/// violations.
pub(crate) fn hush() {
    std::panic::set_hook(Box::new(|_| {}));
}

/// Parses the name of a profile.
pub(crate) fn profile(text: &str) -> Result<Profile, String> {
    let mut profiles = [Profile::Full, Profile::Core].into_iter();
    profiles.find(|profile| profile.as_str() == text).ok_or_else(|| "a profile is full or core".into())
}

/// Runs seeds on several threads, and passes the results to `take` in any order. Starts no more seeds after
/// it returns false.
pub(crate) fn each_seed<T>(
    seeds: Range<u64>,
    jobs: usize,
    run: impl Fn(u64) -> T + Sync,
    take: impl FnMut(u64, T) -> bool + Send,
) -> Result<()> {
    let seeds = Mutex::new(seeds);
    let take = Mutex::new(take);
    let work = || {
        for seed in std::iter::from_fn(|| seeds.lock().next()) {
            let result = run(seed);
            if !take.lock()(seed, result) {
                *seeds.lock() = 0..0;
            }
        }
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        let panicked = threads.into_iter().map(thread::ScopedJoinHandle::join).filter(Result::is_err).count();
        if panicked == 0 { Ok(()) } else { Err("a thread of the simulator has panicked".into()) }
    })
}
