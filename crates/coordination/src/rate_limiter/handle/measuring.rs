//! Counts permitted and rejected calls. Clients do this, because most rejections never reach a server.

use std::collections::BTreeSet;
use std::sync::Once;

use atomix_resource::text::label_value;
use atomix_resource::{Session, is_metered};
use metrics::counter;
use parking_lot::Mutex;

const CALLS: &str = "atomix_client_rate_limiter_calls_total";
const HTTP_CALLS: &str = "atomix_http_rate_limiter_calls_total";
/// The maximum number of limiters that get their own `path` label in one process. A recorder keeps its series
/// forever, and an application may have a limiter for each customer.
const MAX_PATHS: usize = 100;

pub(super) fn count(session: &dyn Session, path: &str, is_permitted: bool) {
    let name = if session.is_internal() {
        HTTP_CALLS
    } else if is_metered(session) {
        CALLS
    } else {
        return;
    };
    describe();
    let result = if is_permitted { "permitted" } else { "rejected" };
    if has_own_label(path) {
        counter!(name, "path" => label_value(path), "result" => result).increment(1);
    } else {
        counter!(name, "path" => "others", "result" => result).increment(1);
    }
}

fn has_own_label(path: &str) -> bool {
    static PATHS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut paths = PATHS.lock();
    paths.contains(path) || (paths.len() < MAX_PATHS && paths.insert(path.into()))
}

fn describe() {
    static DESCRIBED: Once = Once::new();
    DESCRIBED.call_once(|| {
        metrics::describe_counter!(CALLS, "An application's calls for permits.");
        metrics::describe_counter!(
            HTTP_CALLS,
            "The requests for permits that a server answered over HTTP, including those of Python clients."
        );
    });
}
