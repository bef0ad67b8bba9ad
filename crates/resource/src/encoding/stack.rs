//! Stacks for deeply nested values.
//!
//! Serde, `Clone` and `Drop` use stack for each level of a value, and an overflow aborts the process. The
//! stack of a thread may hold only a few thousand levels. So deep values are handled on larger stacks. The
//! system provides their memory only as far as it is used.

use std::cell::Cell;
use std::sync::{Mutex, PoisonError};

use self::system::{CAN_SWITCH, Stack};

/// Bytes that an encoder or decoder may use of its caller's stack.
const FIRST_STACK_BYTES: usize = 128 << 10;
/// Bytes of a stack beyond its budget. They hold the frames between two checks.
const RESERVE: usize = 4 << 20;
/// Maximum bytes of stack for one value. A command of 1 MiB needs less, even in an unoptimized build.
pub(crate) const MAX_STACK_BYTES: usize = 2 << 30;
/// Sizes of the stack for the code of a program's own resource, in the order in which they are tried.
const LARGE_SIZES: [usize; 4] = [1 << 30, 256 << 20, 64 << 20, 16 << 20];

/// Large stacks that no thread uses now. There are at most as many as threads have used at one time.
static UNUSED: Mutex<Vec<Stack>> = Mutex::new(Vec::new());

thread_local! {
    /// Address at which the reserve of the current stack begins. Zero on the thread's own stack.
    static FLOOR: Cell<usize> = const { Cell::new(0) };
}

/// The part of a stack that one attempt to encode or decode may use.
#[derive(Debug)]
pub(crate) struct StackBudget {
    floor: usize,
    is_used_up: Cell<bool>,
    /// Whether no larger budget is allowed.
    is_largest: bool,
}

impl StackBudget {
    #[inline]
    fn below_here(bytes: usize, is_largest: bool) -> Self {
        let floor = if CAN_SWITCH { position().saturating_sub(bytes) } else { 0 };
        StackBudget { floor, is_used_up: Cell::new(false), is_largest }
    }

    /// Returns whether the attempt that has just ended counts: it had enough stack, or can't get more.
    #[inline]
    fn is_last_attempt(&self) -> bool {
        !self.is_used_up.get() || self.is_largest
    }

    /// Returns whether the attempt must fail now. Call this at each level of a value.
    #[inline]
    pub(crate) fn is_used_up(&self) -> bool {
        if position() < self.floor {
            self.is_used_up.set(true);
        }
        self.is_used_up.get()
    }
}

/// Calls `attempt`. While it uses up its budget, calls it again on a larger stack, up to `max` bytes.
///
/// # Panics
/// If the system has no memory for a stack. An error could give a command another result on this server than
/// on the others.
pub(crate) fn with_budget<T>(max: usize, mut attempt: impl FnMut(&StackBudget) -> T) -> T {
    let budget = StackBudget::below_here(FIRST_STACK_BYTES, FIRST_STACK_BYTES >= max);
    if let Some(value) = Some(attempt(&budget)).filter(|_| budget.is_last_attempt()) {
        return value;
    }
    let mut result = None;
    repeat_until_it_fits(max, &mut |budget| {
        // A discarded result can be as deep as the stack that built it. Only that stack can drop it.
        result = Some(attempt(budget)).filter(|_| budget.is_last_attempt());
    });
    result.expect("the last attempt keeps its result")
}

/// The loop of [`with_budget`]. It has no type parameter, so that it is compiled once and not for each value.
#[cold]
fn repeat_until_it_fits(max: usize, attempt: &mut dyn FnMut(&StackBudget)) {
    let mut bytes = FIRST_STACK_BYTES;
    let mut is_done = false;
    while !is_done {
        bytes = bytes.saturating_mul(4).min(max);
        let mut stack = Stack::new(bytes + RESERVE).expect("no memory for the stack that a deep value needs");
        run(&mut stack, &mut || {
            let budget = StackBudget::below_here(bytes, bytes >= max);
            attempt(&budget);
            is_done = budget.is_last_attempt();
        });
    }
}

/// Runs code on a stack that holds millions of levels. This is for code that can't be interrupted or
/// repeated, such as `Drop`.
pub(crate) fn on_large_stack<T>(call: impl FnOnce() -> T) -> T {
    let mut call = Some(call);
    let mut result = None;
    call_on_large_stack(&mut || result = call.take().map(|call| call()));
    result.expect("the code has run")
}

/// The body of [`on_large_stack`]. It has no type parameter, so that it is compiled once.
fn call_on_large_stack(call: &mut dyn FnMut()) {
    let unused = || UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    if !CAN_SWITCH || FLOOR.get() != 0 {
        return call();
    }
    let kept = unused().pop();
    let Some(mut stack) = kept.or_else(large_stack) else { return call() };
    run(&mut stack, call);
    unused().push(stack);
}

/// Returns whether code that [`on_large_stack`] runs must stop descending.
#[inline]
pub(crate) fn is_nearly_full() -> bool {
    position() < FLOOR.get()
}

/// Creates a stack of at most a quarter of what the system grants, so that a process with little address
/// space keeps most of it.
fn large_stack() -> Option<Stack> {
    let is_modest = |size: &usize| size.checked_mul(4).and_then(Stack::new).is_some();
    LARGE_SIZES.into_iter().find(is_modest).and_then(Stack::new)
}

fn run(stack: &mut Stack, call: &mut dyn FnMut()) {
    /// Restores the floor of the outer stack, also after a panic.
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

/// On other platforms, all code runs on the stack of its thread. Only the limits of levels apply.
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
