//! The CPU profiler, which samples stacks 100 times per second of CPU time.
//!
//! A signal interrupts the running thread, and the pprof crate records its stack in the handler. Samples in the C
//! library or the loader are skipped, because unwinding needs both and they may hold a lock. Profiles therefore
//! omit system calls and kernel time; use `perf` for those.

mod format;

use format::{Line, Stack};
use pprof::{Frames, ProfilerGuardBuilder};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, TryLockError};
use std::thread;
use std::time::{Duration, SystemTime};
use tokio::sync::oneshot;

/// In a second of the processor's time, as Go's.
const SAMPLES_A_SECOND: u32 = 100;
/// Substrings of the paths of the libraries whose samples are skipped.
const SKIPPED_LIBRARIES: &[&str] = if cfg!(target_os = "macos") {
    &["/usr/lib/system/", "/usr/lib/dyld"]
} else {
    &["libc.so", "libgcc_s.so", "libpthread.so", "ld-linux", "vdso.so"]
};

/// There is one timer and one signal for the whole process.
static IN_USE: Mutex<()> = Mutex::new(());

/// Profiles the process for so long, in pprof's format. Ends early where nobody waits for it.
pub async fn record(time: Duration) -> Result<Vec<u8>, String> {
    let (answer, answered) = oneshot::channel();
    let (waiting, gone) = mpsc::channel();
    // Symbols are looked up in files, which takes a second or more: no thread of clients does that.
    let profiler = thread::Builder::new().name("profile".to_owned());
    let begun = profiler.spawn(move || drop(answer.send(record_here(time, &gone))));
    begun.map_err(|error| error.to_string())?;
    let profile = answered.await.unwrap_or_else(|_| Err("the profiler panicked".to_owned()));
    drop(waiting);
    profile
}

fn record_here(time: Duration, gone: &mpsc::Receiver<()>) -> Result<Vec<u8>, String> {
    let _alone = match IN_USE.try_lock() {
        Ok(alone) => alone,
        Err(TryLockError::Poisoned(alone)) => alone.into_inner(),
        Err(TryLockError::WouldBlock) => return Err("cpu profiling already in use".to_owned()),
    };
    let failed =
        |error: pprof::Error| format!("{error}; profiling needs a writable temporary directory (TMPDIR)");
    let began = SystemTime::now();
    let settings = ProfilerGuardBuilder::default()
        .frequency(SAMPLES_A_SECOND.cast_signed())
        .blocklist(SKIPPED_LIBRARIES);
    let profiler = settings.build().map_err(failed)?;
    if gone.recv_timeout(time) != Err(RecvTimeoutError::Timeout) {
        return Err("the profile request was canceled".to_owned());
    }
    let report = profiler.report().build().map_err(failed)?;
    drop(profiler);
    let stacks = report.data.iter().map(|(frames, count)| stack(frames, *count as i64));
    Ok(format::encode(stacks, began, time, SAMPLES_A_SECOND))
}

fn stack(sampled: &Frames, samples: i64) -> Stack {
    let line = |symbol: &pprof::Symbol| Line {
        function: symbol.name(),
        file: symbol.filename().into_owned(),
        number: symbol.lineno().into(),
    };
    // The innermost are those that noted the stack.
    let is_noting = |frame: &&Vec<pprof::Symbol>| {
        let mut names = frame.iter().map(pprof::Symbol::name);
        names.any(|name| ["backtrace::", "pprof::"].iter().any(|part| name.contains(part)))
    };
    let frames = sampled.frames.iter().skip_while(is_noting);
    let frames = frames.map(|frame| frame.iter().map(line).collect());
    Stack { thread: sampled.thread_name_or_id(), frames: frames.collect(), samples }
}
