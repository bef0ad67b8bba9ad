//! Tests what all resources share, through the public API and with resources of their own.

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
