//! Recognizes the bucket of the archived Milvus in the target of a restore, however that was named.

use async_recursion::async_recursion as boxed;
use eyrie_archive::Archive;
use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::setup::normalize_endpoint;
use eyrie_catalog::UnixMillis;
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_restore::whole::{ObjectMode, Request};

/// Whether the objects go to where this Milvus has its own.
pub fn is_own_bucket(section: &MilvusSection, request: &Request) -> bool {
    let Some(to) = request.objects.to() else { return false };
    // From another machine, the same server may have another address. A new bucket has no objects.
    let is_used = to.into_existing || matches!(request.objects, ObjectMode::Check(_));

    let server = normalize_endpoint(&to.bucket.server());
    BucketUrl::parse(&to.bucket.to_string()).is_ok_and(|url| url.overlaps(&section.bucket.url))
        && section.bucket.endpoint.as_deref().is_none_or(|own| is_used || normalize_endpoint(own) == server)
        && to.at.as_ref().is_none_or(|at| at.prefix() == section.objects_at().prefix())
}

/// For a restore without a configuration: the endpoints of the archived store, if the target is the bucket of its Milvus.
#[boxed(?Send)]
pub async fn find_store_of_bucket(archive: &Archive, request: &Request) -> Option<Vec<String>> {
    // on a spare machine, the same path is another folder
    if request.objects.to()?.bucket.server().is_empty() {
        return None;
    }
    let catalog = archive.read_recent_catalog().await.ok()?.catalog;
    let setup = archive.read_setup(&catalog, catalog.current().id, UnixMillis(i64::MAX)).await.ok()??;
    let Config { source, milvus, .. } = setup.config().ok()?;
    is_own_bucket(&milvus?, request).then_some(source.endpoints)
}
