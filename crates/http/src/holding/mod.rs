//! Sessions of callers, and what they hold.

use crate::gateway::Routes;

pub(crate) fn routes() -> Routes {
    Routes::new()
}
