//! Generates the table in `docs/operations/configuration.md`.

use std::{env, fs};

use super::layers::Setting;
use super::sources::variable;

const HEAD: &str = "| setting and variable | unit | default | meaning |\n|---|---|---|---|\n";

#[test]
fn the_page_lists_every_setting() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/configuration.md");
    let page = fs::read_to_string(path).expect("the page");
    let mut expected = format!("{}{HEAD}", page.split_once(HEAD).expect("the head of the table").0);
    for setting in Setting::all() {
        let (name, unit, (meaning, default)) = (setting.name(), setting.unit(), setting.help());
        expected += &format!("| `{name}`<br>`{}` | `{unit}` | {default} | {meaning}. |\n", variable(name));
    }
    if env::var_os("UPDATE").is_some() {
        return fs::write(path, expected).expect("written");
    }
    assert!(
        page == expected,
        "docs/operations/configuration.md is out of date: run `UPDATE=1 cargo test -p atomix-service --lib the_page`"
    );
}

/// A setting's environment variable must not clash with those that Kubernetes sets for each service, those
/// that clients read, or those that `atomix` passes to the commands that it runs.
#[test]
fn no_variable_has_another_meaning() {
    for name in Setting::all().map(Setting::name) {
        let taken = ["port", "service", "cluster", "token", "path", "epoch", "task", "id"];
        let is_checked = ["token-file", "expect-cluster", "cluster-name"].contains(&name);
        assert!(is_checked || !name.split('-').any(|word| taken.contains(&word)), "{name}");
    }
}
