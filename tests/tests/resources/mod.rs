//! Tests the built-in resources on whole clusters, including while servers and clients are killed.

#[expect(unreachable_pub, reason = "the handle of a resource is public, and needs a public state")]
mod fencing;
mod fencing_at_limits;
mod lock;
mod messages;
mod paths;
#[cfg(unix)]
mod requests;
mod watch;
