//! Tests the file storage on simulated and real disks, covering crashes, corruption, repair and the file
//! format.

#![allow(clippy::unwrap_used, reason = "a test that can't go on fails")]

mod conformance;
mod crash;
mod crash_adversary;
mod crash_points;
mod crash_repair;
mod damage;
mod folder;
mod golden;
mod inspect;
mod inspect_folder;
mod repair;
mod set_aside;
mod space;
mod streaming;
mod superseded;
mod support;
mod version_mark;
