//! Fuzz targets for Atomix's own decoders. `cargo xtask fuzz` runs them under libFuzzer.
//!
//! A target accepts arbitrary bytes. It panics if a decoder panics or breaks a guarantee, such as that any
//! decoded value can be encoded again. The fuzzer also reports inputs that use too much memory or time. The
//! targets correct the lengths and checksums in an input, because the fuzzer can't guess those.
//!
//! This crate's tests run without the fuzzer. They check that each target accepts its *seeds* (the valid
//! inputs from which fuzzing starts), and they replay the inputs saved in `findings/TARGET`.

mod backups;
mod encoding;
mod frames;
mod operations;
mod scenes;
mod snapshots;

/// Maximum number of characters in the text of an error. A shortened reason has 700, and the escape of a control character
/// takes six.
const ERROR_CHARACTERS: usize = 5_000;

/// Returns the value of a result. An error must have a text of bounded length, whatever the input holds.
fn brief<T>(result: Result<T, impl std::fmt::Display>) -> Option<T> {
    let text = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
    assert!(text.chars().count() <= ERROR_CHARACTERS, "an error has {} bytes: {text:.200}", text.len());
    result.ok()
}

/// One decoder under test.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name for the command line, and of the folder with its findings.
    pub name: &'static str,
    /// Decodes an input. Returns whether the decoder accepted it.
    pub run: fn(&[u8]) -> bool,
    /// Returns valid inputs, from which the fuzzer starts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets.
pub const TARGETS: [Target; 5] = [
    Target { name: "frames", run: frames::run, seeds: frames::seeds },
    Target { name: "values", run: encoding::run_value, seeds: encoding::value_seeds },
    Target { name: "keys", run: encoding::run_key, seeds: encoding::key_seeds },
    Target { name: "snapshots", run: snapshots::run, seeds: snapshots::seeds },
    Target { name: "backups", run: backups::run, seeds: backups::seeds },
];

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    /// After a change of a format, a target could otherwise stop at the first bytes of every input.
    #[test]
    fn each_target_accepts_its_seeds_and_refuses_nonsense() {
        for Target { name, run, seeds } in TARGETS {
            let seeds = seeds();
            assert!(!seeds.is_empty(), "{name}");
            for seed in seeds {
                assert!(run(&seed), "{name} refuses the seed {}", seed.escape_ascii());
            }
            assert!(!run(b"\x7f nonsense"), "{name}");
        }
    }

    #[test]
    fn findings_stay_corrected() {
        let folders = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("findings")).unwrap();
        for folder in folders.map(|folder| folder.unwrap().path()) {
            let target = TARGETS.iter().find(|target| folder.ends_with(target.name)).expect("a target");
            for file in fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()) {
                println!("{}", file.display());
                (target.run)(&fs::read(file).unwrap());
            }
        }
    }
}
