//! Exports the traces of tasks.
fn main() {}
