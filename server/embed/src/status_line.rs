//! Status lines on standard error. They are drawn only on a terminal, and erased when dropped.

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar that counts bytes.
pub fn bytes(action: &'static str, total: u64) -> ProgressBar {
    line("{msg} {wide_bar} {decimal_bytes} of {decimal_total_bytes}", total).with_message(action)
}

/// A line that shows only its message.
pub fn message() -> ProgressBar {
    line("{msg}", 0)
}

fn line(template: &str, total: u64) -> ProgressBar {
    ProgressBar::new(total).with_style(ProgressStyle::with_template(template).expect("the template is valid"))
}
