//! The progress bar. It is drawn only if standard error is a terminal.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Starts a progress bar for one step. If `length` is `None`, shows a byte count instead of a percentage. The
/// bar disappears when it is dropped.
pub(super) fn step(name: &'static str, length: Option<u64>) -> ProgressBar {
    let (bar, template) = match length {
        Some(length) => (ProgressBar::new(length), "{msg} {wide_bar} {percent}%, {eta} left"),
        None => (ProgressBar::no_length(), "{msg} {bytes}"),
    };
    let style = ProgressStyle::with_template(template).expect("the templates are valid");
    bar.with_style(style).with_message(name).with_finish(ProgressFinish::AndClear)
}
