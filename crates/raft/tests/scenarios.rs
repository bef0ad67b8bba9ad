//! Runs the scenario scripts in `scenarios/`. Set `UPDATE=1` to replace their expected output with the actual
//! output.

use std::fs;
use std::path::Path;

use crate::support::text::{record, run};

#[test]
fn the_texts_say_what_happens() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() >= 10, "tests/scenarios must contain the scenario texts");
    let mut failures = Vec::new();
    for path in paths {
        println!("{}", path.display());
        let text = fs::read_to_string(&path).unwrap();
        let outcome = if std::env::var_os("UPDATE").is_some() {
            record(&text).map(|recorded| fs::write(&path, recorded).unwrap())
        } else {
            run(&text)
        };
        failures.extend(outcome.err().map(|error| format!("{}: {error}", path.display())));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
