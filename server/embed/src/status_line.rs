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

/// Shows a bar while the returned function lives.
pub fn progress(message: &'static str) -> impl Fn(u64, u64) + Sync {
    let bar = bytes(message, 0);
    move |done_bytes, total_bytes| {
        bar.set_length(total_bytes);
        bar.set_position(done_bytes);
    }
}
