//! Calls a handler in a way that lets the worker's future be `Send` and survive a panic.
//!
//! If a closure captures a reference, the compiler can't prove that calling it through `AsyncFn` or
//! `AsyncFnMut` returns a `Send` future. It can prove this for a call of the same closure through
//! `AsyncFnOnce`. We therefore use the type of that call as a *witness* that the real call is `Send`.

use std::any::Any;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

use super::failure::Failure;

pin_project! {
    /// Wraps `F`, the future returned by a call to a handler, so that it can be `Send`. `W` is the future
    /// that the same call would return if it consumed the handler. The wrapper is `Send` whenever `W` is.
    pub(super) struct HandlerFuture<F, W> {
        #[pin]
        future: F,
        witness: PhantomData<W>,
    }
}

// SAFETY: only the functions below create a `HandlerFuture`. `W` holds the handler, and holds the same locals
// across the same await points as `F`. Apart from those locals, `F` only refers to what the handler owns or
// borrows. For `call_mut`, that borrow is exclusive, so it is `Send` whenever `&mut H` is. For `call_shared`,
// `W` also holds a `&H`, so the handler must be `Sync`. On stable Rust, only closures, functions and pointers
// to them implement the `AsyncFn` traits, so a handler can't have different bodies for the different traits.
#[expect(unsafe_code, reason = "a trait bound can't refer to the future that an async closure returns")]
unsafe impl<F, W: Send> Send for HandlerFuture<F, W> {}

impl<F: Future, W> Future for HandlerFuture<F, W> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.project().future.poll(cx)
    }
}

/// Captures a function's return type without calling the function.
fn result_of<A, W>(_: fn(A) -> W) -> PhantomData<W> {
    PhantomData
}

pub(super) fn call_mut<'h, H, T, R>(
    handler: &'h mut H,
    task: T,
) -> HandlerFuture<impl Future<Output = R> + use<'h, H, T, R>, impl Sized + use<H, T, R>>
where
    H: AsyncFnMut(T) -> R,
{
    async fn by_value<T, R>((handler, task): (impl AsyncFnOnce(T) -> R, fn() -> T)) -> R {
        handler(task()).await
    }
    HandlerFuture { future: handler(task), witness: result_of::<(H, fn() -> T), _>(by_value) }
}

pub(super) fn call_shared<'h, H, T, A, R>(
    handler: &'h H,
    task: T,
    attempt: A,
) -> HandlerFuture<impl Future<Output = R> + use<'h, H, T, A, R>, impl Sized + use<'h, H, T, A, R>>
where
    H: AsyncFn(T, A) -> R,
{
    async fn by_value<T, A, R>((handler, arguments): (impl AsyncFnOnce(T, A) -> R, fn() -> (T, A))) -> R {
        let (task, attempt) = arguments();
        handler(task, attempt).await
    }
    fn with_reference<'h, H, W>(_: PhantomData<W>) -> PhantomData<(&'h H, W)> {
        PhantomData
    }
    let witness = with_reference::<H, _>(result_of::<(H, fn() -> (T, A)), _>(by_value));
    HandlerFuture { future: handler(task, attempt), witness }
}

/// Runs a future and returns its output. If the future panics, returns the panic as a failure.
pub(super) async fn unless_panic<F: Future>(future: F) -> Result<F::Output, Failure> {
    let mut future = pin!(future);
    poll_fn(|cx| {
        catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx).map(Ok)))
            .unwrap_or_else(|panic| Poll::Ready(Err(failure_of(&*panic))))
    })
    .await
}

fn failure_of(panic: &(dyn Any + Send)) -> Failure {
    let message =
        panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    Failure::new(format_args!("the handler panicked: {}", message.unwrap_or("no message")))
}
