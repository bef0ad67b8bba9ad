//! Checks the imports between the directories of the `resource` crate, because Cargo can't enforce boundaries
//! within a crate.

use std::collections::BTreeSet;

use super::source::{holds_only_tests, sources, without_tests};
use super::{Rule, Violation, Workspace};

pub(super) const SOURCES: &str = "crates/resource/src/";

/// Each folder, and the other modules that it may use. The re-exports at the root are not among them, because
/// they would hide the side of an item.
const FOLDERS: [(&str, &[&str]); 4] = [
    // The macros `effect_methods!` and `errors_doc!` have their only paths at the root.
    ("client", &["effect_methods", "encoding", "error", "errors_doc", "state", "wire"]),
    ("server", &["encoding", "state", "wire"]),
    // A resource asks its `Context` whether a caller is absent or expelled.
    ("state", &["encoding", "error", "wire", "server::delegation::table", "server::revocation"]),
    // The macro `operations!` has its only path at the root.
    ("wire", &["encoding", "operations", "state"]),
];

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (folder, allowed) in FOLDERS {
        let uses = uses_of(workspace, folder);
        for (file, used) in &uses {
            if !is_within(used, folder) && !allowed.iter().any(|module| is_within(used, module)) {
                let allowed = allowed.join(", ");
                let message = format!("{file} uses `crate::{used}`, but `{folder}` may use only {allowed}");
                violations.push((Rule::Side, message));
            }
        }
        for module in allowed {
            if !uses.iter().any(|(_, used)| is_within(used, module)) {
                let message = format!("`{folder}` may use `{module}`, but does not; correct {}", file!());
                violations.push((Rule::Unmatched, message));
            }
        }
    }
    violations
}

/// Returns the files of a folder, with each path from the crate's root that they name outside their tests.
fn uses_of<'a>(workspace: &'a Workspace, folder: &str) -> BTreeSet<(&'a str, String)> {
    let prefix = format!("{SOURCES}{folder}/");
    let mut uses = BTreeSet::new();
    for (file, text) in sources(workspace) {
        if file.starts_with(&prefix) && !holds_only_tests(file) {
            let depth = file[SOURCES.len()..].trim_end_matches("/mod.rs").split('/').count();
            uses.extend(paths_from_root(text, depth).into_iter().map(|used| (file, used)));
        }
    }
    uses
}

/// Returns the paths that begin at the crate's root, in a module that is `depth` levels below the root.
fn paths_from_root(text: &str, depth: usize) -> Vec<String> {
    let lines = without_tests(text).into_iter().filter_map(|line| line.split("//").next());
    let code = Vec::from_iter(lines).join("\n");
    let is_in_path = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let mut paths: Vec<&str> = Vec::new();
    for root in ["crate::", "atomix_resource::", &"super::".repeat(depth)] {
        for (start, _) in code.match_indices(root) {
            // A macro's `$crate` is resolved in the caller's crate, so it needs the public paths.
            if code[..start].ends_with('$') {
                continue;
            }
            let rest = &code[start + root.len()..];
            match rest.strip_prefix('{').and_then(|list| list.split_once("};")) {
                Some((list, _)) => paths.extend(list.trim().split_terminator(',').map(str::trim)),
                None => paths.extend(rest.split(|c| !is_in_path(c)).next()),
            }
        }
    }
    paths.into_iter().map(|path| path.trim_end_matches(':').to_owned()).collect()
}

fn is_within(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}
