//! Reads that bypass the page cache, which would hide corruption on the device until the next reboot.

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use std::fs::File;
use std::io;

/// The alignment for direct I/O, which is a multiple of every logical block size.
const ALIGNMENT_BYTES: usize = 4096;

/// Enables direct I/O if the file system supports it. The file must then be read with `read_at`.
pub(super) fn enable(file: &File) {
    // tmpfs and some network file systems do not support it. Reads then use the page cache.
    _ = fcntl_getfl(file).and_then(|flags| fcntl_setfl(file, flags | OFlags::DIRECT));
}

/// Reads `length` bytes using aligned I/O. Returns fewer only at the end of the file.
pub(super) fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let head = (offset % ALIGNMENT_BYTES as u64) as usize;
    let aligned_length = (head + length).next_multiple_of(ALIGNMENT_BYTES);
    let mut bytes = vec![0; aligned_length + ALIGNMENT_BYTES];
    let start = bytes.as_ptr().addr().wrapping_neg() % ALIGNMENT_BYTES;
    let mut done = 0;
    while done < aligned_length {
        match rustix::io::pread(
            file,
            &mut bytes[start + done..start + aligned_length],
            offset - head as u64 + done as u64,
        ) {
            Ok(read) if read == 0 || read % ALIGNMENT_BYTES > 0 => {
                done += read;
                break;
            }
            Ok(read) => done += read,
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    bytes.truncate(start + done.min(head + length));
    bytes.drain(..bytes.len().min(start + head));
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_engine::random::Random;

    #[test]
    fn direct_reads_match_file_contents() {
        let (mut random, file) = (Random::new(1), tempfile::NamedTempFile::new().unwrap());
        let contents = Vec::from_iter((0..20_001).map(|_| random.below(256) as u8));
        std::fs::write(file.path(), &contents).unwrap();
        enable(file.as_file());
        for _ in 0..500 {
            let [offset, length] =
                [(); 2].map(|()| (random.below(25_000) & [!0, !4095][random.below(2) as usize]) as usize);
            let expected = &contents[offset.min(contents.len())..(offset + length).min(contents.len())];
            assert!(
                read_at(file.as_file(), offset as u64, length).unwrap() == expected,
                "{length} bytes at {offset}"
            );
        }
    }
}
