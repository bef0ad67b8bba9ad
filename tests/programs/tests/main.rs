//! Test applications that use the public API in the simulator. Each module describes what it checks.

mod contract;
mod coordination;
mod data;
mod drivers;
mod measures;
mod situations;

/// The contract suite measures the memory of handles.
#[global_allocator]
static HEAP: atomix_sim::CountedHeap = atomix_sim::CountedHeap;
