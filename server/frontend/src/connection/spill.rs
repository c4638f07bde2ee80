//! Moves the beginnings of waiting requests to disk when flow control cannot hold them back.
//!
//! A burst over many connections is in the sockets before any client has seen a smaller window. It cannot stay there, because
//! the rest of each admitted request is behind it, and so are the connection's keepalives.
//!
//! Requests that arrive slowly are collected here too, so that they hold no memory while they wait for the network.

mod block_file;

use block_file::{BlockFile, RETRY_INTERVAL};
use bytes::BytesMut;
use detcd_codec::frame::PREFIX_BYTES;
use detcd_codec::request_memory::RESERVED_BYTES_MIN;
use futures_util::FutureExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{io, thread};
use tokio::sync::oneshot;
use tonic::Status;

type Job = Box<dyn FnOnce(&mut BlockFile) + Send>;

/// One member's temporary file. A thread of its own does the I/O, so that a slow disk delays only the connections that need it.
#[derive(Debug)]
pub struct Spill {
    dir: PathBuf,
    /// The thread starts at the first use, and ends with the last sender.
    jobs: OnceLock<mpsc::Sender<Job>>,
    next_id: AtomicU64,
    /// `BlockFile::is_crowded`, as of the last job.
    is_crowded: Arc<AtomicBool>,
}

impl Spill {
    /// For a member with this data directory.
    pub fn new(dir: PathBuf) -> Spill {
        Spill { dir, jobs: OnceLock::new(), next_id: AtomicU64::new(0), is_crowded: Arc::default() }
    }

    /// Whether the file can take data that flow control could hold back. The other half is for data that it cannot.
    pub(super) fn has_room(&self) -> bool {
        !self.is_crowded.load(Ordering::Relaxed)
    }

    /// The message is not written if the file would exceed `file_bytes_max`.
    pub(super) fn begin(&self, file_bytes_max: u64) -> Spilled {
        let jobs = self.jobs.get_or_init(|| {
            let (jobs, queue) = mpsc::channel::<Job>();
            let (file, is_crowded) = (BlockFile::new(self.dir.clone()), Arc::clone(&self.is_crowded));
            let run = move || run_jobs(file, &queue, &is_crowded);
            if let Err(error) = thread::Builder::new().name("spill".to_owned()).spawn(run) {
                tracing::warn!(%error, "cannot start the thread that moves waiting requests to disk");
            }
            jobs
        });
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Spilled { jobs: jobs.clone(), id, file_bytes_max, written_bytes: 0, state: State::Idle }
    }
}

fn run_jobs(mut file: BlockFile, queue: &mpsc::Receiver<Job>, is_crowded: &AtomicBool) {
    loop {
        let is_waiting_for_room = file.is_crowded();
        is_crowded.store(is_waiting_for_room, Ordering::Relaxed);
        match queue.recv_timeout(if is_waiting_for_room { RETRY_INTERVAL } else { Duration::MAX }) {
            Ok(job) => job(&mut file),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// The part of one message that is on disk. It belongs between the gRPC prefix and the rest of the call's buffer.
#[derive(Debug)]
pub(super) struct Spilled {
    jobs: mpsc::Sender<Job>,
    id: u64,
    file_bytes_max: u64,
    written_bytes: usize,
    state: State,
}

#[derive(Debug)]
enum State {
    Idle,
    /// The bytes stay in the buffer until they are written.
    Writing {
        size_bytes: usize,
        is_written: oneshot::Receiver<bool>,
    },
    /// The rest of the message stays in memory.
    Failed,
    Reading(oneshot::Receiver<io::Result<Vec<u8>>>),
}

impl Spilled {
    /// A call keeps up to this much in memory.
    pub(super) const KEPT_BYTES_MAX: usize = PREFIX_BYTES + RESERVED_BYTES_MIN;

    /// What has left the call's buffer.
    pub(super) fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    pub(super) fn is_writing(&self) -> bool {
        matches!(self.state, State::Writing { .. })
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.state, State::Failed)
    }

    fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut BlockFile, u64) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let ((done, result), id) = (oneshot::channel(), self.id);
        // Without the thread, the receiver gets an error.
        _ = self.jobs.send(Box::new(move |file| _ = done.send(job(file, id))));
        result
    }

    fn poll_written(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<()> {
        if let State::Writing { size_bytes, is_written } = &mut self.state {
            self.state = if ready!(is_written.poll_unpin(cx)) == Ok(true) {
                *buffer = joined([&buffer[..PREFIX_BYTES], &buffer[PREFIX_BYTES + *size_bytes..]]);
                self.written_bytes += *size_bytes;
                State::Idle
            } else {
                State::Failed
            };
        }
        Poll::Ready(())
    }

    /// Moves what follows the prefix out of the buffer. Call it again whenever the task is woken.
    pub(super) fn store(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) {
        while self.poll_written(cx, buffer).is_ready()
            && !self.has_failed()
            && buffer.len() > Spilled::KEPT_BYTES_MAX
        {
            let (data, file_bytes_max) = (buffer[PREFIX_BYTES..].to_vec(), self.file_bytes_max);
            let size_bytes = data.len();
            let is_written = self.run(move |file, id| file.append(id, &data, file_bytes_max));
            self.state = State::Writing { size_bytes, is_written };
        }
    }

    /// Puts everything back into the buffer. Drop this once it is ready.
    pub(super) fn poll_restored(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<Result<(), Status>> {
        ready!(self.poll_written(cx, buffer));
        loop {
            let State::Reading(data) = &mut self.state else {
                self.state = State::Reading(self.run(|file, id| file.read(id)));
                continue;
            };
            let data = ready!(data.poll_unpin(cx)).map_err(io::Error::other).flatten().map_err(|error| {
                Status::unavailable(format!(
                    "grpc: cannot read the waiting request from disk: {error}; send it again"
                ))
            })?;
            *buffer = joined([&buffer[..PREFIX_BYTES], &data, &buffer[PREFIX_BYTES..]]);
            return Poll::Ready(Ok(()));
        }
    }
}

impl Drop for Spilled {
    fn drop(&mut self) {
        drop(self.run(BlockFile::remove));
    }
}

fn joined<const N: usize>(parts: [&[u8]; N]) -> BytesMut {
    bytes::Bytes::from(parts.concat()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_engine::random::Random;
    use std::future::poll_fn;
    use std::task::Waker;

    async fn stored(spill: &Spill, size_bytes: usize) -> Spilled {
        let (mut spilled, mut buffer) = (spill.begin(16_384), BytesMut::zeroed(PREFIX_BYTES + size_bytes));
        spilled.store(&mut Context::from_waker(Waker::noop()), &mut buffer);
        poll_fn(|cx| spilled.poll_written(cx, &mut buffer)).await;
        // The thread publishes the file's state before it runs the next job.
        spilled.run(|_, _| ()).await.unwrap();
        spilled
    }

    #[tokio::test]
    async fn file_has_room_until_half_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let spill = Spill::new(dir.path().to_owned());
        for (size_bytes, has_room) in [(8192, true), (8193, false), (8192, true)] {
            let _spilled = stored(&spill, size_bytes).await;
            assert_eq!(spill.has_room(), has_room, "after a write of {size_bytes} bytes");
        }
    }

    #[tokio::test]
    async fn room_returns_without_a_request_once_the_fault_ends() {
        let dir = tempfile::tempdir().unwrap();
        let spill = Spill::new(dir.path().join("missing"));
        assert!(stored(&spill, 8192).await.has_failed() && !spill.has_room());
        tokio::time::sleep(RETRY_INTERVAL * 3 / 2).await;
        assert!(!spill.has_room(), "the fault lasts");
        std::fs::create_dir(dir.path().join("missing")).unwrap();
        let room = async {
            while !spill.has_room() {
                tokio::time::sleep(RETRY_INTERVAL / 10).await;
            }
        };
        tokio::time::timeout(30 * RETRY_INTERVAL, room).await.expect("the file is tried again");
    }

    /// Small budgets fill the file, and every tenth seed has no directory.
    #[tokio::test]
    async fn interleaved_messages_are_intact_even_if_writes_fail() {
        let dir = tempfile::tempdir().unwrap();
        for seed in 0..40 {
            let replay = format!("seed {seed}; replay: cargo test -p detcd-frontend interleaved_messages");
            let mut random = Random::new(seed);
            let path = dir.path().join(if seed % 10 == 0 { "missing" } else { "" });
            let (spill, file_bytes_max) = (Spill::new(path), 8192 << random.below(8));
            let begin =
                || (spill.begin(file_bytes_max), BytesMut::zeroed(PREFIX_BYTES), vec![0; PREFIX_BYTES]);
            let mut calls = [(); 4].map(|()| begin());
            for _ in 0..60 {
                let call = &mut calls[random.below(4) as usize];
                let (spilled, buffer, expected) = call;
                match random.below(8) {
                    0 => *call = begin(),
                    1 => {
                        poll_fn(|cx| spilled.poll_restored(cx, buffer)).await.expect(&replay);
                        assert!(buffer == expected, "{replay}");
                        *call = begin();
                    }
                    2 | 3 => poll_fn(|cx| spilled.poll_written(cx, buffer)).await,
                    _ => {
                        let data = Vec::from_iter((0..random.below(12_000)).map(|_| random.below(256) as u8));
                        buffer.extend_from_slice(&data);
                        expected.extend(data);
                        spilled.store(&mut Context::from_waker(Waker::noop()), buffer);
                        let is_small = buffer.len() <= Spilled::KEPT_BYTES_MAX;
                        assert_eq!(spilled.written_bytes() + buffer.len(), expected.len(), "{replay}");
                        assert!(is_small || spilled.is_writing() || spilled.has_failed(), "{replay}");
                    }
                }
            }
        }
    }
}
