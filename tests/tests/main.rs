//! Atomix end to end, over its public API. One executable: each more would be linked anew.

mod cancellation;
mod cluster;
#[expect(unreachable_pub, reason = "the handle of a resource is public, and needs a public state")]
mod disagreement;
mod effects;
mod errors;
#[cfg(unix)]
mod executions;
#[cfg(unix)]
mod extremes;
#[expect(unreachable_pub, reason = "the handle of a resource is public, and needs a public state")]
mod fencing;
#[cfg(unix)]
mod frozen;
mod lease;
mod lock;
mod members;
mod mended;
mod messages;
mod moving;
#[cfg(unix)]
mod outages;
mod outcomes;
mod own_resource;
mod own_storage;
mod own_transport;
#[expect(unreachable_pub, reason = "the handle of a resource is public, and needs a public state")]
mod permissions;
mod recovery;
#[cfg(unix)]
mod requests;
mod restart;
mod restored;
mod tasks;
mod tokens;
mod two_releases;
mod watch;
