//! Tests the behavior that all resources share, using the public API and purpose-built test resources.

mod attribute;
mod deadlines;
mod deletion;
mod depth;
mod desk;
mod encoding;
mod events;
mod fencing;
mod levels;
mod panics;
mod rollback;
