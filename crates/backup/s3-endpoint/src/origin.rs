//! Where the read-only objects come from.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::streams::ByteStream;

/// Has the names and the content of the read-only objects.
///
/// `exported` says that an object was passed to [`LayeredBucket::set_exported`](crate::LayeredBucket::set_exported), so
/// there is a second copy.
pub trait Origin: Send + Sync + 'static {
    /// Makes sure that [`Origin::objects_from`] knows the objects of these names. It precedes each request for them.
    fn load<'a>(&'a self, _names: Selection<'a>) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// At most `max` objects, in the order of their names, from the name `first` on.
    fn objects_from(&self, first: &str, max: usize) -> Vec<OriginObject>;

    /// Reads a complete object. The stream must end with an error unless length and content are correct.
    fn read<'a>(&'a self, key: &'a str, exported: bool) -> BoxFuture<'a, io::Result<ByteStream>>;

    /// Reads and verifies one block of an object with [`Verification::InBlocks`].
    fn read_block<'a>(&'a self, key: &'a str, block: Range<u64>, exported: bool) -> BoxFuture<'a, io::Result<Bytes>>;
}

/// Names that a request concerns.
#[derive(Clone, Copy, Debug)]
pub enum Selection<'a> {
    /// One name.
    Key(&'a str),
    /// All that begin with this.
    Prefix(&'a str),
}

/// A read-only object.
#[derive(Clone, Debug)]
pub struct OriginObject {
    /// The object's name.
    pub key: String,
    /// The object's size in bytes.
    pub len: u64,
    /// The object's entity tag, without quotes. It must be the same at every start.
    pub etag: String,
    /// The object's time in milliseconds since the Unix epoch; also the same at every start.
    pub modified_ms: u64,
    /// When its bytes may be served.
    pub verification: Verification,
}

/// When the origin has verified the bytes of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// When [`Origin::read`] has ended.
    AtEnd,
    /// When [`Origin::read`] returns them.
    InOrder,
    /// Like `InOrder`, and blocks of this many bytes can be read singly. Only the last one is shorter.
    InBlocks(u64),
}
