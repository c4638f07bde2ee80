//! Reports writes to the files that limit this process's memory. A burst can exhaust a lowered limit within a fraction of a second.

use std::path::PathBuf;

/// Calls `changed` after each write to one of the files. Returns at once if they cannot be watched, so callers must poll too.
#[cfg(target_os = "linux")]
pub async fn follow(files: Vec<PathBuf>, mut changed: impl FnMut()) -> std::io::Result<()> {
    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
    use tokio::io::AsyncReadExt;
    use tokio::net::unix::pipe;

    let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    for file in files.iter().filter(|file| file.exists()) {
        inotify::add_watch(&events, file, WatchFlags::MODIFY)?;
    }
    // It reads like a pipe, and `AsyncFd` would need unsafe code.
    let mut events = pipe::Receiver::from_owned_fd_unchecked(events)?;
    while events.read(&mut [0; 1024]).await? > 0 {
        changed();
    }
    Ok(())
}

/// Only Linux has cgroups.
#[cfg(not(target_os = "linux"))]
pub async fn follow(_files: Vec<PathBuf>, _changed: impl FnMut()) -> std::io::Result<()> {
    Ok(())
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;

    #[tokio::test]
    async fn each_write_is_reported_and_missing_files_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let [missing, file] = ["memory.high", "memory.max"].map(|name| dir.path().join(name));
        std::fs::write(&file, "max").unwrap();
        let (sender, mut seen) = tokio::sync::watch::channel(String::new());
        let read = || drop(sender.send_replace(std::fs::read_to_string(&file).unwrap()));
        let mut following = pin!(follow(vec![missing, file.clone()], read));
        assert!(following.as_mut().now_or_never().is_none());
        for limit in ["500", "400"] {
            std::fs::write(&file, limit).unwrap();
            tokio::select! {
                biased;
                ended = &mut following => panic!("{ended:?}"),
                seen = seen.wait_for(|seen| seen == limit) => drop(seen.unwrap()),
            }
        }
    }
}
