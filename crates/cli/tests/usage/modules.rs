//! Checks that there are no import cycles between this crate's modules.

use std::fs;
use std::path::Path;

/// The modules, from the bottom up.
const LAYERS: [&str; 16] = [
    "output",
    "args",
    "exit",
    "legacy",
    "signals",
    "client",
    "job",
    "resources",
    "etcd",
    "server",
    "operations",
    "transfer",
    "cluster",
    "demo",
    "manuals",
    "run",
];

fn source(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| source(&entry.expect("an entry").path())).collect(),
        Err(_) => fs::read_to_string(path.with_extension("rs")).expect("a source file"),
    }
}

#[test]
fn a_module_uses_only_those_below_it() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for (level, module) in LAYERS.iter().enumerate() {
        for path in source(&folder.join(module)).split("crate::").skip(1) {
            let list = path.strip_prefix('{').and_then(|list| list.split_once('}'));
            for item in list.map_or(vec![path], |(list, _)| list.split(',').collect()) {
                let used =
                    item.trim().split(|letter: char| !letter.is_alphabetic()).next().unwrap_or_default();
                assert!(!LAYERS[level + 1..].contains(&used), "`{module}` uses `{used}`");
            }
        }
    }
}
