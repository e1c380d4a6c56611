//! Reads with a size limit that resume after interruptions and are never truncated.

use std::ops::Range;

use async_recursion::async_recursion as boxed;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};

use super::retry::{Budget, within};
use super::{Bucket, ByteStream};
use crate::key::Key;
use crate::object_store::{ByteRange, ObjectReader, Stat};
use crate::store_error::{Action, StoreError};
use crate::{ErrorKind, Result};

/// An open object.
pub struct Reading {
    /// Metadata of the complete object.
    pub stat: Stat,
    /// Length of the requested range in bytes.
    pub len: u64,
    /// Yields exactly `len` bytes, or ends with an error.
    pub bytes: ByteStream,
}

impl Reading {
    /// Reads all bytes into memory. It allocates `len` bytes at once, so the caller must have limited that.
    ///
    /// # Errors
    /// The error of the stream.
    pub async fn into_bytes(mut self) -> Result<Bytes> {
        let mut all = BytesMut::with_capacity(self.len as usize);
        while let Some(part) = self.bytes.try_next().await? {
            all.extend_from_slice(&part);
        }
        Ok(all.freeze())
    }
}

impl Bucket {
    /// Reads an object of at most `max` bytes into memory.
    ///
    /// # Errors
    /// [`ErrorKind::Damaged`] if it is larger, before any data is read; otherwise see [`Bucket::read`].
    #[boxed]
    pub async fn read_max(&self, key: &str, max: u64) -> Result<Bytes> {
        let reading = self.read_stream(key, ByteRange::ALL).await?;
        if reading.len > max {
            let cause = format!("the object has {} bytes; at most {max} are expected", reading.len);
            return Err(self.error(StoreError::permanent(ErrorKind::Damaged, cause), Action::Read, key));
        }
        reading.into_bytes().await
    }

    /// Reads a range of an object into memory; fewer bytes if the object ends before it.
    ///
    /// # Errors
    /// See [`Bucket::read_stream`].
    #[boxed]
    pub async fn read_part(&self, key: &str, range: Range<u64>) -> Result<Bytes> {
        self.read_stream(key, range).await?.into_bytes().await
    }

    /// Opens an object, or a range of its bytes, for reading. Ranges are clamped to the object's length.
    ///
    /// If the body is interrupted, too short or times out, the read resumes after the last received byte, within the
    /// retry budget. It fails if the object has changed.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] and any error of the store. The stream ends with [`ErrorKind::Unavailable`] or [`ErrorKind::Damaged`].
    pub async fn read_stream(&self, key: &str, range: impl Into<ByteRange>) -> Result<Reading> {
        self.read_range(key, range.into()).await
    }

    #[boxed]
    async fn read_range(&self, key: &str, range: ByteRange) -> Result<Reading> {
        if let Some((other, name)) = self.find_substitute(key) {
            return other.read_range(name, range).await;
        }
        let full = self.key(key, Action::Read)?;
        let opened = self.attempts(Action::Read, key, || self.shared.body.read(&full, range)).await?;
        let span = range.within(opened.stat.len);
        let stat = opened.stat.clone();
        let resume = Resume {
            bucket: self.clone(),
            key: full,
            shown: key.to_owned(),
            first: stat.clone(),
            next: span.start,
            end: span.end,
            body: Some(opened),
            budget: self.shared.attempts.budget(),
        };
        let bytes = futures::stream::try_unfold(resume, Resume::step).boxed();
        Ok(Reading { stat, len: span.end - span.start, bytes })
    }
}

/// A read that resumes where it was interrupted.
struct Resume {
    bucket: Bucket,
    key: Key,
    shown: String,
    first: Stat,
    next: u64,
    end: u64,
    body: Option<ObjectReader>,
    budget: Budget,
}

impl Resume {
    /// Returns the next bytes and the state to continue with, or `None` at the end.
    async fn step(mut self) -> Result<Option<(Bytes, Self)>> {
        loop {
            if self.next == self.end {
                return Ok(None);
            }
            match self.attempt().await {
                Ok(bytes) => {
                    self.next += bytes.len() as u64;
                    self.budget.refill();
                    self.bucket.receive(bytes.len()).await;
                    return Ok(Some((bytes, self)));
                }
                Err(fault) => {
                    self.body = None;
                    let again = self.budget.again(fault).await;
                    again.map_err(|fault| self.bucket.error(fault, Action::Read, &self.shown))?;
                }
            }
        }
    }

    async fn attempt(&mut self) -> Result<Bytes, StoreError> {
        let silence = self.bucket.shared.attempts.timeout;
        if self.body.is_none() {
            let rest = ByteRange::from(self.next..self.end);
            let opened = within(silence, self.bucket.shared.body.read(&self.key, rest)).await?;
            if opened.stat.len != self.first.len || opened.stat.etag != self.first.etag {
                return Err(StoreError::permanent(ErrorKind::Damaged, "the object was replaced while it was read"));
            }
            self.body = Some(opened);
        }
        let Some(opened) = &mut self.body else { return Err(StoreError::transient("not open")) };
        let left = self.end - self.next;
        match within(silence, async { opened.bytes.next().await.transpose() }).await? {
            None => Err(StoreError::transient(format!("the response ended {left} bytes too early"))),
            Some(bytes) if bytes.is_empty() => Err(StoreError::transient("the response contains an empty chunk")),
            Some(bytes) if bytes.len() as u64 > left => Err(StoreError::permanent(
                ErrorKind::Damaged,
                "the response is longer than the size reported by the object store",
            )),
            Some(bytes) => Ok(bytes),
        }
    }
}
