//! A global allocator that measures the heap usage of each simulated machine.
//!
//! Every allocation has an extra word at its end that records its *owner*, which is the machine that made it.
//! Freeing the allocation reduces the owner's count, no matter which machine frees it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The maximum number of machines whose heap usage is measured.
const MACHINES: usize = 1_024;
/// The owner of allocations that don't count toward any machine.
const NO_MACHINE: usize = usize::MAX;

static BYTES: [AtomicUsize; MACHINES] = [const { AtomicUsize::new(0) }; MACHINES];
static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The machine whose code is currently running on this thread.
    static OWNER: Cell<usize> = const { Cell::new(NO_MACHINE) };
}

/// A global allocator that tracks the heap usage of each simulated machine.
///
/// You must install this allocator to use [`Process::heap_bytes`](crate::Process::heap_bytes).
///
/// An allocation counts toward the machine whose task made it, until it is freed. Allocations by
/// `spawn_blocking` jobs and for the run's timeline aren't counted.
///
/// ```standalone_crate
/// #[global_allocator]
/// static HEAP: atomix_sim::CountedHeap = atomix_sim::CountedHeap;
///
/// atomix_sim::Simulation::seeds(0..1).check(|world| {
///     world.complete("alice", std::time::Duration::from_secs(1), async |process| {
///         let before = process.heap_bytes();
///         let block = std::hint::black_box(vec![0_u8; 4_096]);
///         assert_eq!(process.heap_bytes(), before + 4_096);
///         drop(block);
///         assert_eq!(process.heap_bytes(), before);
///         Ok(())
///     });
/// });
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct CountedHeap;

/// Attributes this thread's future allocations to `machine`, or to no machine if it is `None`.
pub(crate) fn set_owner(machine: Option<usize>) {
    OWNER.set(machine.unwrap_or(NO_MACHINE));
}

/// Runs `code` without attributing its allocations to the current machine.
pub(crate) fn uncounted<T>(code: impl FnOnce() -> T) -> T {
    let owner = OWNER.replace(NO_MACHINE);
    let result = code();
    OWNER.set(owner);
    result
}

#[track_caller]
pub(crate) fn bytes_of(machine: usize) -> usize {
    assert!(
        IS_INSTALLED.load(Ordering::Relaxed),
        "heap usage isn't being measured; make `atomix_sim::CountedHeap` the test's `#[global_allocator]`"
    );
    assert!(machine < MACHINES, "heap usage is measured only for the first {MACHINES} machines");
    BYTES[machine].load(Ordering::Relaxed)
}

/// Extends `layout` with a trailing word in which to store the allocation's owner.
fn with_owner(layout: Layout) -> Option<Layout> {
    Layout::from_size_align(layout.size().checked_add(size_of::<usize>())?, layout.align()).ok()
}

// SAFETY: Every block comes from `System`, with the requested alignment and one extra word at the end. This
// allocator only ever accesses that word.
#[expect(unsafe_code, reason = "an allocator")]
unsafe impl GlobalAlloc for CountedHeap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(whole) = with_owner(layout) else { return std::ptr::null_mut() };
        // SAFETY: The size is not zero.
        let block = unsafe { System.alloc(whole) };
        if block.is_null() {
            return block;
        }
        let owner = OWNER.get();
        // SAFETY: The word lies within `whole`.
        unsafe { block.add(layout.size()).cast::<usize>().write_unaligned(owner) };
        if let Some(bytes) = BYTES.get(owner) {
            bytes.fetch_add(layout.size(), Ordering::Relaxed);
            IS_INSTALLED.store(true, Ordering::Relaxed);
        }
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(whole) = with_owner(layout) else { return };
        // SAFETY: `alloc` returned this block for the same layout, and wrote the owner at this offset.
        let owner = unsafe { block.add(layout.size()).cast::<usize>().read_unaligned() };
        if let Some(bytes) = BYTES.get(owner) {
            bytes.fetch_sub(layout.size(), Ordering::Relaxed);
        }
        // SAFETY: The block was allocated by `System` with the layout `whole`.
        unsafe { System.dealloc(block, whole) };
    }
}
