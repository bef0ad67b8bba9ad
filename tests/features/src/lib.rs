//! An empty package whose manifest lets the demo, the tests and the `cargo xtask` tasks share one build.
//!
//! Cargo builds each dependency with the features that the selected packages ask for. If two commands end up
//! with different features, Cargo recompiles the dependency and every crate that uses it. This package asks
//! for the features that `cargo test --workspace` enables. It is a default workspace member, so `cargo run`
//! gets the same features.
//!
//! One of those features is tokio's `test-util`, which makes reading the clock take a lock. For that reason,
//! no Atomix crate depends on this package, and production binaries are built with `--package atomix-cli`.
//! The tests in `xtask/src/features.rs` check both that the build is shared and that production builds avoid
//! this feature.
