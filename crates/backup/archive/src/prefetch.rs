//! Reads many small files ahead.

use eyrie_catalog::record::Stored;
use eyrie_object_storage::bucket::Bucket;
use futures::StreamExt;

use crate::damage::is_unusable;
use crate::limits::{PREFETCHED_FILE_LEN_MAX, PREFETCHED_LEN_MAX};
use crate::unguarded::download::stored_bytes;

/// The bucket with the first of these files in memory, as far as they are small and intact. Many are requested at once,
/// so that a caller who reads one after another does not wait for each.
pub(crate) async fn prefetch(bucket: &Bucket, files: Vec<Stored>) -> Bucket {
    let mut room = PREFETCHED_LEN_MAX;
    let is_wanted =
        |file: &Stored| file.len <= PREFETCHED_FILE_LEN_MAX && bucket.find_substitute(file.path.as_str()).is_none();
    let fits = |file: &Stored| room.checked_sub(file.len).map(|left| room = left).is_some();
    let files: Vec<Stored> = files.into_iter().filter(is_wanted).take_while(fits).collect();

    let memory = Bucket::memory().with_any_name();
    let mut prefetched = bucket.clone();
    if files.len() < 2 {
        return prefetched;
    }
    let read = |file: Stored| async move { (stored_bytes(bucket, &file).await, file.path) };
    let mut reads = futures::stream::iter(files).map(read).buffer_unordered(bucket.parallel_small_reads());
    while let Some((content, path)) = reads.next().await {
        // the caller's own read reports a failure
        match content {
            Ok(bytes) if memory.put(path.as_str(), bytes.clone()).await.is_ok() => {
                prefetched.substitute(path.as_str(), &memory, path.as_str());
            }
            Err(error) if !is_unusable(&error) => break,
            _ => {}
        }
    }
    prefetched
}

/// How many of these files, from the first on, one prefetch has room for; at least one if there are any.
pub fn count_prefetchable<'f>(files: impl Iterator<Item = &'f Stored>) -> usize {
    let mut room = PREFETCHED_LEN_MAX;
    let lens = files.map(|file| if file.len <= PREFETCHED_FILE_LEN_MAX { file.len } else { 0 });
    lens.take_while(|len| room.checked_sub(*len).map(|left| room = left).is_some()).count()
}
