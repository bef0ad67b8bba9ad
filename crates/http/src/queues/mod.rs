//! Queues and tasks, as far as they need no session.

use crate::gateway::Routes;

pub(crate) fn routes() -> Routes {
    Routes::new()
}
