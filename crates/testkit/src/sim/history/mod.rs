//! What has really happened in a run, recorded independently of the servers. Checkers compare nodes with it.

pub(crate) mod inspection;
pub(crate) mod logs;
pub(crate) mod membership;
pub(crate) mod reference_copy;
pub(crate) mod session_model;
