//! The variant of JSON that the current request reads and writes.
//!
//! The style is stored in a task-local variable, so that every route that uses [`Data`](super::Data) or
//! [`TaskNumber`](super::TaskNumber) follows it. Outside a request, the style is the default one.

tokio::task_local! {
    static STYLE: Style;
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Style {
    /// Whether the keys and values in the request are [tagged JSON](super::tags).
    pub(crate) is_request_tagged: bool,
    /// Whether the keys and values in the response are tagged JSON.
    pub(crate) is_response_tagged: bool,
    /// Whether the caller is known to parse integers of any size exactly.
    pub(crate) has_exact_integers: bool,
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
