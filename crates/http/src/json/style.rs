//! The variant of JSON that the current request reads and writes.
//!
//! The style is stored in a task-local variable, so that every route that uses [`Data`](super::Data)
//! follows it. Outside a request, the style is the default one.

tokio::task_local! {
    static STYLE: Style;
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Style {
    /// Whether the keys and values in the request are [tagged JSON](super::tags).
    pub(crate) is_request_tagged: bool,
    /// Whether the keys and values in the response are tagged JSON.
    pub(crate) is_response_tagged: bool,
}

impl Style {
    pub(crate) fn current() -> Self {
        STYLE.try_get().unwrap_or_default()
    }

    /// Runs `future` with this style.
    pub(crate) fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        STYLE.scope(self, future)
    }
}
