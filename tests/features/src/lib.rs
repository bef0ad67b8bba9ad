//! This package has no code. Its manifest lets the demo, the tests and the tasks share one build.
//!
//! Cargo gives a dependency the features that the selected packages ask for. If these differ between two
//! commands, cargo compiles the dependency twice, with all crates above it. This package asks for the features
//! that `cargo test --workspace` turns on, and it is a default member, so `cargo run` gets them too.
//!
//! One of them is tokio's `test-util`, whose clock takes a lock. So no crate of the product depends on this
//! package, and a binary for production is built with `--package atomix-cli`. The tests in
//! `xtask/src/features.rs` check both the sharing and this exception.
