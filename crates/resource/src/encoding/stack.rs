//! Runs code on larger stacks when a value is deeply nested.
//!
//! Serde, `Clone` and `Drop` recurse for each level of a value, and a stack overflow aborts the process. A
//! thread's own stack may have space for only a few thousand levels, so we switch to a larger stack for deep
//! values. The operating system only commits memory for the part of a stack that is actually used.

use std::cell::Cell;
use std::sync::{Mutex, PoisonError};

use self::system::{CAN_SWITCH, Stack};
use super::error::Wording;

/// The number of bytes of the caller's own stack that an encoder or decoder may use before it switches
/// stacks.
const FIRST_STACK_BYTES: usize = 128 << 10;
/// The extra space at the end of each stack, in bytes. Stack use is only checked periodically, so this space
/// covers the frames that are pushed between two checks.
const RESERVE: usize = 4 << 20;
/// The maximum stack size for one value, in bytes. A 1 MiB command needs less than this, even in a debug
/// build.
pub(crate) const MAX_STACK_BYTES: usize = 2 << 30;
/// The stack sizes to try, in order, for running a custom resource's code.
const LARGE_SIZES: [usize; 4] = [1 << 30, 256 << 20, 64 << 20, 16 << 20];

/// A pool of idle large stacks. It never holds more stacks than were in use at the same time.
static UNUSED: Mutex<Vec<Stack>> = Mutex::new(Vec::new());

thread_local! {
    /// The address where the `RESERVE` area of the current stack starts. Zero if the thread is running on its
    /// original stack.
    static FLOOR: Cell<usize> = const { Cell::new(0) };
}

/// Limits how much stack one attempt at encoding or decoding may use.
#[derive(Debug)]
pub(crate) struct StackBudget {
    floor: usize,
    is_used_up: Cell<bool>,
    /// Whether this is the largest allowed budget, so that running out of it is final.
    is_largest: bool,
}

impl StackBudget {
    #[inline]
    fn below_here(bytes: usize, is_largest: bool) -> Self {
        let floor = if CAN_SWITCH { position().saturating_sub(bytes) } else { 0 };
        StackBudget { floor, is_used_up: Cell::new(false), is_largest }
    }

    /// Returns whether the result of the finished attempt is final, because the attempt either had enough
    /// stack or can't get more.
    #[inline]
    fn is_last_attempt(&self) -> bool {
        !self.is_used_up.get() || self.is_largest
    }

    /// Returns whether the attempt is out of stack and must fail. Call this at every level of a value.
    #[inline]
    pub(crate) fn is_used_up(&self) -> bool {
        if position() < self.floor {
            self.is_used_up.set(true);
        }
        self.is_used_up.get()
    }
}

/// Calls `attempt`, and retries it on a larger stack each time it runs out of budget, up to `max` bytes.
///
/// # Panics
/// Panics if a stack can't be allocated. Returning an error instead could make a command's result on this
/// server differ from its result on the others.
pub(crate) fn with_budget<T>(max: usize, mut attempt: impl FnMut(&StackBudget) -> T) -> T {
    let budget = StackBudget::below_here(FIRST_STACK_BYTES, FIRST_STACK_BYTES >= max);
    if let Some(value) = Some(attempt(&budget)).filter(|_| budget.is_last_attempt()) {
        return value;
    }
    let mut result = None;
    repeat_until_it_fits(max, &mut |budget| {
        // If the result is discarded, drop it here, on the stack that it was built on. It may be nested too
        // deeply to be dropped on a smaller stack.
        result = Some(attempt(budget)).filter(|_| budget.is_last_attempt());
    });
    result.expect("the last attempt keeps its result")
}

/// The retry loop of [`with_budget`]. It isn't generic, so that it is compiled once instead of for every
/// type.
#[cold]
fn repeat_until_it_fits(max: usize, attempt: &mut dyn FnMut(&StackBudget)) {
    let mut bytes = FIRST_STACK_BYTES;
    let mut is_done = false;
    while !is_done {
        bytes = bytes.saturating_mul(4).min(max);
        let mut stack =
            Stack::new(bytes + RESERVE).expect("failed to allocate stack space for a deeply nested value");
        run(&mut stack, &mut || {
            let budget = StackBudget::below_here(bytes, bytes >= max);
            attempt(&budget);
            is_done = budget.is_last_attempt();
        });
    }
}

/// Runs a custom resource's code on a stack that is large enough for millions of levels, if one is available.
/// Such code can't be interrupted or retried. Its decoding errors have the [replicated wording](Wording).
pub(crate) fn on_large_stack<T>(call: impl FnOnce() -> T) -> T {
    let mut call = Some(call);
    let mut result = None;
    call_on_large_stack(&mut || result = call.take().map(|call| call()));
    result.expect("the closure should have run")
}

/// The body of [`on_large_stack`]. It isn't generic, so that it is compiled only once.
fn call_on_large_stack(call: &mut dyn FnMut()) {
    let unused = || UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    let _wording = Wording::Replicated.select();
    if !CAN_SWITCH || FLOOR.get() != 0 {
        return call();
    }
    let kept = unused().pop();
    let Some(mut stack) = kept.or_else(large_stack) else { return call() };
    run(&mut stack, call);
    unused().push(stack);
}

/// Returns whether code running under [`on_large_stack`] is about to run out of stack and must stop
/// recursing.
#[inline]
pub(crate) fn is_nearly_full() -> bool {
    position() < FLOOR.get()
}

/// Allocates a stack with the largest suitable size in `LARGE_SIZES`. A size is suitable only if the system
/// could allocate four times as much, so that the stack doesn't use up a limited address space.
fn large_stack() -> Option<Stack> {
    let is_modest = |size: &usize| size.checked_mul(4).and_then(Stack::new).is_some();
    LARGE_SIZES.into_iter().find(is_modest).and_then(Stack::new)
}

fn run(stack: &mut Stack, call: &mut dyn FnMut()) {
    /// Restores the outer stack's `FLOOR` when dropped, even after a panic.
    struct Outer(usize);

    impl Drop for Outer {
        fn drop(&mut self) {
            FLOOR.set(self.0);
        }
    }

    let _outer = Outer(FLOOR.replace(stack.end() + RESERVE));
    stack.run(call);
}

/// Returns an address in the caller's frame. Stacks grow toward lower addresses.
#[inline]
fn position() -> usize {
    let marker = 0u8;
    std::ptr::from_ref(&marker).addr()
}

#[cfg(all(unix, any(target_arch = "x86_64", target_arch = "aarch64")))]
mod system {
    use corosensei::stack::{DefaultStack, Stack as _};

    pub(super) const CAN_SWITCH: bool = true;

    pub(super) struct Stack(DefaultStack);

    impl Stack {
        pub(super) fn new(bytes: usize) -> Option<Self> {
            DefaultStack::new(bytes).ok().map(Stack)
        }

        pub(super) fn end(&self) -> usize {
            self.0.limit().get()
        }

        pub(super) fn run<T>(&mut self, call: impl FnOnce() -> T) -> T {
            corosensei::on_stack(&mut self.0, call)
        }
    }
}

/// Other platforms can't switch stacks, so all code runs on the thread's own stack and only the depth limits
/// apply.
#[cfg(not(all(unix, any(target_arch = "x86_64", target_arch = "aarch64"))))]
mod system {
    pub(super) const CAN_SWITCH: bool = false;

    pub(super) struct Stack(());

    impl Stack {
        pub(super) fn new(_: usize) -> Option<Self> {
            None
        }

        pub(super) fn end(&self) -> usize {
            0
        }

        pub(super) fn run<T>(&mut self, call: impl FnOnce() -> T) -> T {
            call()
        }
    }
}
