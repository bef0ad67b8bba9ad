//! Advice for operators that appears in the messages of several crates.
//!
//! A server rarely knows the state of the whole cluster, and operators follow its messages under pressure.
//! Any message that suggests deleting, emptying, restoring or forcing must therefore first say when that is
//! the wrong thing to do, and should suggest moving data aside rather than deleting it.

/// How to bring back a server that can't use its data directory.
pub const REJOIN: &str = "first run `atomix status` to check that the other servers have a leader and \
    your data. If they don't, keep the data directory as it is, because it may be the last copy. If they \
    do, move it aside and start the server with an empty one, using its usual seeds (or --join if roles \
    are fixed)";

/// What to do with a restored data directory when other servers may still have the original data.
pub const AFTER_RESTORE: &str = "Don't empty the other servers if their cluster still works or can be \
    started again, because you would lose every write since the backup. In that case, move the restored \
    directory aside and start this server with an empty one, and it will copy the current data. If that \
    cluster is permanently lost, keep the restored directory on one machine, move the data of the other \
    servers aside, and start them with empty directories, using their usual seeds (or --join if roles are \
    fixed)";
