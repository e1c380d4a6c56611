//! Reads files without the page cache (`O_DIRECT`).
//!
//! For data that is read once, the cache costs a copy and an allocation per page, and evicts data of other programs.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::unix::fs::FileExt;

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

/// Lets reads of a file of `len` bytes bypass the cache, unless its end is cached already or the file system can't tell.
pub(super) fn bypass_cache(file: &File, len: u64) {
    let probe = preadv2(file, &mut [IoSliceMut::new(&mut [0])], len.saturating_sub(1), ReadWriteFlags::NOWAIT);
    if probe == Err(Errno::AGAIN) {
        // Without support for it, reads use the cache.
        let _ = fcntl_getfl(file).and_then(|flags| fcntl_setfl(file, flags | OFlags::DIRECT));
    }
}

/// Reads at an offset. Direct reads must be aligned to blocks; from the first one that is not, the cache is used.
pub(super) fn read_at(file: &File, into: &mut [u8], offset: u64) -> io::Result<usize> {
    match file.read_at(into, offset) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            fcntl_setfl(file, fcntl_getfl(file)? - OFlags::DIRECT)?;
            file.read_at(into, offset)
        }
        read => read,
    }
}
