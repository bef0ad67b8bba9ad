//! Calling a handler, so that the worker can be spawned and survives a panic.
//!
//! The compiler can't prove that a call through `AsyncFn` or `AsyncFnMut` is `Send` if the closure captures a
//! reference. It can for a call of the same closure through `AsyncFnOnce`. So that call stands in for the
//! real one.

use std::any::Any;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

use super::failure::Failure;

pin_project! {
    /// The future `F` of a call, which is `Send` if the future `W` of the same call by value is.
    pub(super) struct HandlerFuture<F, W> {
        #[pin]
        future: F,
        witness: PhantomData<W>,
    }
}

// SAFETY: only the functions below create a `HandlerFuture`. `W` holds the handler, and the same locals across the
// same awaits as `F`. Beyond these, `F` only refers to what the handler owns or borrows. For `call_mut`, that
// borrow is exclusive, so it is as `Send` as `&mut H`. For `call_shared`, `W` also holds a `&H`, so the
// handler must be `Sync`. On stable Rust only closures, functions and pointers to them implement the
// `AsyncFn` traits, so no handler has two different bodies.
#[expect(unsafe_code, reason = "no bound can name the future of an async closure")]
unsafe impl<F, W: Send> Send for HandlerFuture<F, W> {}

impl<F: Future, W> Future for HandlerFuture<F, W> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.project().future.poll(cx)
    }
}

/// Names the type that a function returns, without calling it.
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

/// Returns the output of a future, or its panic as a failure.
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
    Failure::new(format_args!("the handler has panicked: {}", message.unwrap_or("no message")))
}
