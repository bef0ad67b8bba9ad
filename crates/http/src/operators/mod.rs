//! What operators read and do.

use crate::gateway::Routes;

pub(crate) fn routes() -> Routes {
    Routes::new()
}
