//! Lets a caller submit several commands that then travel in one packet, and share one write to the log.
//!
//! A command normally wakes the session's driver, which sends it before the caller has submitted the next one.

use std::cell::Cell;
use std::sync::Arc;

use super::shared::SharedCore;

thread_local! {
    /// Is `Some` while [`HeldBack::collect`] runs on this thread.
    static COLLECTING: Cell<Option<HeldBack>> = const { Cell::new(None) };
}

/// Commands that are submitted, but may not be sent until you drop this value.
///
/// They keep their place in the session's order, and go out sooner if anything else wakes the driver, such as
/// a response.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct HeldBack(Option<Arc<SharedCore>>);

impl HeldBack {
    /// Calls `submit`, and holds back the commands that it submits on this thread. It must not wait for them.
    pub fn collect<T>(submit: impl FnOnce() -> T) -> (T, HeldBack) {
        struct Restore(Option<HeldBack>);

        impl Drop for Restore {
            fn drop(&mut self) {
                COLLECTING.set(self.0.take());
            }
        }

        let _outer = Restore(COLLECTING.replace(Some(HeldBack::default())));
        (submit(), COLLECTING.take().unwrap_or_default())
    }

    /// Holds the commands of `other` for as long as these, unless they belong to another session.
    pub fn join(&mut self, mut other: HeldBack) {
        match (&self.0, &other.0) {
            (Some(own), Some(new)) if !Arc::ptr_eq(own, new) => {}
            (_, Some(_)) => self.0 = other.0.take(),
            (_, None) => {}
        }
    }

    /// Wakes the driver for a command that was just submitted, unless this thread holds its commands back.
    pub(super) fn wake_or_hold(core: &Arc<SharedCore>) {
        // A thread that is exiting may have lost its variable already.
        match COLLECTING.try_with(Cell::take) {
            Ok(Some(mut held)) => {
                held.join(HeldBack(Some(core.clone())));
                COLLECTING.set(Some(held));
            }
            _ => core.wake(),
        }
    }
}

impl Drop for HeldBack {
    fn drop(&mut self) {
        if let Some(core) = &self.0 {
            core.wake();
        }
    }
}
