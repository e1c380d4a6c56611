//! The calls of S3. `s3s` parses them, checks their signatures, and answers all others with `NotImplemented`.

mod body;
mod list;
mod multipart;
mod read;
mod write;

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use s3s::dto::*;
use s3s::{S3, S3Error, S3Request, S3Response, S3Result, s3_error};

use crate::bucket::LayeredBucket;
use crate::origin::Selection;
use crate::overlay::{Attributes, Writer};

/// Receives warnings for the operator.
pub(crate) type Warn = Arc<dyn Fn(String) + Send + Sync>;

/// The calls on one bucket.
pub(crate) struct Api {
    pub(crate) bucket: LayeredBucket,
    pub(crate) name: String,
    pub(crate) warn: Warn,
}

/// Implements each call by an expression of the API and the request.
macro_rules! calls {
    ($($call:ident($input:ty) -> $output:ty = |$api:pat_param, $request:pat_param| $body:expr;)*) => {
        #[async_trait::async_trait]
        impl S3 for Api {
            $(async fn $call(&self, request: S3Request<$input>) -> S3Result<S3Response<$output>> {
                let $api = self;
                let $request = request;
                let output: S3Result<$output> = $body;
                output.map(S3Response::new)
            })*
        }
    };
}

calls! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput = |api, _| Ok(api.buckets());
    head_bucket(HeadBucketInput) -> HeadBucketOutput = |_, _| Ok(Default::default());
    create_bucket(CreateBucketInput) -> CreateBucketOutput = |_, _| Ok(Default::default());
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput = |_, _| Ok(Default::default());
    list_objects(ListObjectsInput) -> ListObjectsOutput = |api, request| api.list_v1(request.input).await;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = |api, request| api.list_v2(request.input).await;
    head_object(HeadObjectInput) -> HeadObjectOutput = |api, request| api.head(request.input).await;
    get_object(GetObjectInput) -> GetObjectOutput = |api, request| api.get(request.input).await;
    put_object(PutObjectInput) -> PutObjectOutput = |api, request| api.put(request).await;
    copy_object(CopyObjectInput) -> CopyObjectOutput = |api, request| api.copy(request.input).await;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = |api, request| api.delete(request.input).await;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = |api, request| api.delete_all(request.input).await;
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput =
        |api, request| api.begin_upload(request.input).await;
    upload_part(UploadPartInput) -> UploadPartOutput = |api, request| api.put_part(request).await;
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = |api, request| api.copy_part(request.input).await;
    list_parts(ListPartsInput) -> ListPartsOutput = |api, request| api.parts(request.input).await;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput =
        |api, request| api.complete_upload(request.input).await;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput =
        |api, request| api.abort_upload(request.input).await;
}

impl Api {
    /// Lets the origin look up its objects of these names. Clients retry a failure.
    async fn load(&self, names: Selection<'_>) -> S3Result<()> {
        self.bucket.origin.load(names).await.map_err(|error| {
            (self.warn)(format!("cannot look up objects: {error}"));
            s3_error!(SlowDown, "{error}")
        })
    }

    /// Like `load`, for one name, unless it is known.
    async fn load_key(&self, key: &str) -> S3Result<()> {
        if self.bucket.has_had(key) { Ok(()) } else { self.load(Selection::Key(key)).await }
    }

    /// Runs a change, which may reject the request or fail on the disk.
    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Writer<'_>) -> S3Result<io::Result<T>> + Send + 'static,
    ) -> S3Result<T> {
        let written = self.bucket.overlay.change(change).await.map_err(|error| self.write_failed(error))??;
        written.map_err(|error| self.write_failed(error))
    }

    /// The response to a failed write. The error may wrap a response already.
    fn write_failed(&self, error: io::Error) -> S3Error {
        error.downcast().unwrap_or_else(|error| {
            if error.kind() == io::ErrorKind::FileTooLarge {
                return s3_error!(EntityTooLarge);
            }
            (self.warn)(format!(
                "a write was rejected: {error}. Earlier writes are safe. Free disk space; if writes still fail, start \
                 this command again"
            ));
            s3_error!(InternalError, "{error}")
        })
    }
}

fn timestamp(unix_ms: u64) -> Timestamp {
    // HTTP dates have whole seconds, and listings must agree with them
    (SystemTime::UNIX_EPOCH + Duration::from_secs(unix_ms / 1000)).into()
}

fn etag(text: &str) -> Option<ETag> {
    Some(ETag::Strong(text.to_owned()))
}

fn attributes(content_type: Option<String>, metadata: Option<Metadata>) -> Attributes {
    Attributes { content_type, metadata: metadata.into_iter().flatten().collect() }
}
