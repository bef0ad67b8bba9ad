//! Runs one fuzz target under libFuzzer. `cargo xtask fuzz` builds and starts this program.
//!
//! libFuzzer parses the command-line arguments, the first of which is the corpus directory. This program's
//! own settings therefore come from environment variables.

#![no_main]

use std::path::PathBuf;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;
use std::{env, fs, panic, thread};

use fuzz_targets::{TARGETS, Target};
use rustix::process::{Resource, Rlimit, Signal, getpid, kill_process, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// Maximum bytes of address space. A huge allocation then fails at once, even if the decoder never touches it.
const ADDRESS_SPACE: u64 = 2 << 30;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").expect("FUZZ_TARGET names a target");
    TARGETS.into_iter().find(|target| target.name == name).expect("FUZZ_TARGET names a target")
});

/// File name and message for the first panic of the present input.
static PANIC: Mutex<Option<(String, String)>> = Mutex::new(None);

libfuzzer_sys::fuzz_target!(init: prepare(), |input: &[u8]| {
    let _ = panic::catch_unwind(|| (TARGET.run)(input));
    if let Some((name, message)) = PANIC.lock().expect("no holder panics").take() {
        keep(input, &name, &message);
    }
});

/// Keeps the shortest input for each place of a panic. The search goes on, so that one panic does not hide
/// the others.
fn keep(input: &[u8], name: &str, message: &str) {
    let file = PathBuf::from(env::var_os("FUZZ_FINDINGS").expect("FUZZ_FINDINGS names a folder")).join(name);
    let kept = fs::metadata(&file).ok().map(|kept| kept.len());
    if kept.is_none() {
        eprintln!("FINDING {}: {message:.1000}", file.display());
    }
    if kept.is_none_or(|kept| kept > input.len() as u64) {
        fs::write(file, input).expect("a finding can be written");
    }
}

/// Notes a panic, also one that the code under test catches.
fn note(info: &panic::PanicHookInfo<'_>) {
    let place = info.location().map_or(String::new(), |place| format!("{}-{}", place.file(), place.line()));
    PANIC.lock().expect("no holder panics").get_or_insert((place.replace('/', "-"), info.to_string()));
}

fn prepare() {
    let limit = Rlimit { current: Some(ADDRESS_SPACE), maximum: Some(ADDRESS_SPACE) };
    setrlimit(Resource::As, limit).expect("a process can lower its limits");
    if let Some(corpus) = env::args_os().nth(1).map(PathBuf::from).filter(|path| path.is_dir()) {
        for (number, seed) in (TARGET.seeds)().iter().enumerate() {
            fs::write(corpus.join(format!("seed-{number}")), seed).expect("the corpus can be written");
        }
    }
    if let Ok(seconds) = env::var("FUZZ_SECONDS") {
        let seconds = seconds.parse().expect("FUZZ_SECONDS is a number");
        thread::spawn(move || stop_after(seconds));
    }
    panic::set_hook(Box::new(note));
}

/// Stops the fuzzer after so much processor time. Its own limit is wall time, which gives a busy machine a
/// shorter search.
fn stop_after(seconds: i64) {
    while clock_gettime(ClockId::ProcessCPUTime).tv_sec < seconds {
        thread::sleep(Duration::from_secs(1));
    }
    // On this signal, libFuzzer prints its statistics and exits with 0.
    kill_process(getpid(), Signal::USR1).expect("a process can signal itself");
}
