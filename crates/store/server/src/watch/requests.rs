//! Validates requests of a watch stream, in etcd's order of checks.

use bytes::Bytes;
use eyrie_api::pb;
use eyrie_state::watch::{Filters, WatchFilter};
use eyrie_state::{KeyRange, Revision};

use crate::convert;

/// A watcher to create.
#[derive(Debug)]
pub(super) struct Create {
    pub(super) filter: WatchFilter,
    /// The first revision to see; `None` for the next one.
    pub(super) start: Option<Revision>,
    /// The id chosen by the client; `None`: the stream chooses one.
    pub(super) watch_id: Option<i64>,
    pub(super) progress_notify: bool,
    pub(super) fragment: bool,
}

/// Why a watcher is not created. The texts are etcd's cancel reasons.
#[derive(Debug, thiserror::Error)]
pub(super) enum CreateError {
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
}

/// The keys of a create request, for which permission is required.
pub(super) fn keys(request: &pb::WatchCreateRequest) -> KeyRange {
    // An empty key means the smallest one.
    let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
    convert::key_range(key, request.range_end.clone())
}

/// Validates a create request.
///
/// # Errors
/// The cancel reason.
pub(super) fn create(request: pb::WatchCreateRequest) -> Result<Create, CreateError> {
    if request.start_revision < 0 {
        return Err(CreateError::Compacted);
    }
    let mut filters = Filters::default();
    for filter in &request.filters {
        match pb::watch_create_request::FilterType::try_from(*filter) {
            Ok(pb::watch_create_request::FilterType::Noput) => filters.no_put = true,
            Ok(pb::watch_create_request::FilterType::Nodelete) => filters.no_delete = true,
            Err(_) => {}
        }
    }
    Ok(Create {
        filter: WatchFilter::new(keys(&request), filters, request.prev_kv).map_err(|_| CreateError::EmptyRange)?,
        start: (request.start_revision > 0).then_some(Revision(request.start_revision)),
        watch_id: (request.watch_id != 0).then_some(request.watch_id),
        progress_notify: request.progress_notify,
        fragment: request.fragment,
    })
}
