//! A replicated variable, which holds a single value of any serde type.
//!
//! The variable is either set or empty. Its value doesn't belong to a session, and remains until you clear
//! it, its TTL expires or the resource is deleted.
//!
//! A variable that has never had a value is normally deleted when its last handle is dropped. A client that
//! recovers its session creates such a variable again.
#![doc = example!(r#"
let leader: DistributedValue<String> = DistributedValue::open(&session, "/leader").await?;
let mut values = leader.watch().await?;
assert_eq!(values.next().await?, None); // No value is set yet.
leader.set("ada").await?;
assert_eq!(values.next().await?, Some("ada".to_owned()));
assert!(leader.compare_and_set(Some(&"ada".to_owned()), None).await?);
assert_eq!(leader.get().await?, None);
"#)]
//!
//! # Writing
//!
//! Writes are linearizable, and one client's writes take effect in the order in which you called them.
//!
//! [`DistributedValue::update`] and [`DistributedValue::compare_and_set`] first read the value, and then
//! write only if no other client has written in the meantime. When several clients do this at once, they wait
//! in line in order of arrival, so each needs at most about two attempts.
//!
//! # Time to live
//!
//! To make the value expire, give it a time to live (TTL) with [`DistributedValue::set_for`] or
//! [`DistributedValue::with_ttl`]. `update` keeps that TTL, whereas `set` replaces it. You can also manage it
//! with these methods:
//!
//! - [`DistributedValue::keeping_ttl`] lets you write the value while preserving its expiry time.
//! - [`DistributedValue::ttl`] returns the remaining time.
//! - [`DistributedValue::renew`] sets a new TTL.
//! - [`DistributedValue::persist`] removes the TTL.
//!
//! # Watching for changes
//!
//! [`DistributedValue::watch`] returns a [`Values`] stream, which yields the current value and then each new
//! value, exactly once and in order. The stream never skips values silently. If your application reads it too
//! slowly, it closes with an error.

mod error;
mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::ValueError;
pub use self::handle::DistributedValue;
pub use self::handle::values::Values;
#[doc(hidden)]
pub use self::handle::versioned::write_versioned;
pub use self::handle::within::ValueWithin;
pub use self::state::Value;
