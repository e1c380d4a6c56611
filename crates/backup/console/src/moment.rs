//! Reads the keys of the present from the source, and those of the past from the archive. Keeps nothing in memory.

use eyrie_archive::change::Event;
use eyrie_archive::{Error, ErrorKind, HeldPoint, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::{PointInTime, TimelineId};
use eyrie_milvus_formats::history::{Deployments, KeyChange};
use eyrie_source::etcd::Source;
use serde::Serialize;

use crate::limits::RESPONSE_LIMIT;
use crate::server::Shared;

/// Where keys are read.
pub(crate) enum Moment {
    Live(Source),
    Archived(HeldPoint),
}

/// The revision that was read.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct ReadAt {
    pub(crate) revision: i64,
    pub(crate) at_ms: i64,
    /// `None` for the source.
    pub(crate) timeline: Option<TimelineId>,
}

impl Moment {
    /// A point in time of the archive. Without one, the source; or the archive's newest if that does not respond.
    pub(crate) async fn find(shared: &Shared, at: Option<PointInTime>, timeline: Option<TimelineId>) -> Result<Self> {
        let archived = async {
            let known = shared.archive.known().await;
            let reader = shared.archive.reader();
            let point =
                reader.choose_metadata(known.required_catalog()?, at.unwrap_or(PointInTime::Latest), timeline).await?;
            Ok(Self::Archived(point.hold().await))
        };
        if at.is_some() {
            return archived.await;
        }
        let live = async {
            let source = Source::connect(&shared.config.source()?).await?;
            source.read_any().await.map(|()| Self::Live(source))
        };
        let silent = |_| Err(Error::new(ErrorKind::SourceUnavailable, "the source does not respond"));
        match tokio::time::timeout(RESPONSE_LIMIT / 4, live).await.unwrap_or_else(silent) {
            Err(error) => archived.await.map_err(|_| error),
            live => live,
        }
    }

    /// Visits changes that together give the keys with a prefix.
    pub(crate) async fn visit(&self, prefix: &[u8], visit: &mut (dyn FnMut(KeyChange<'_>) + Send)) -> Result<ReadAt> {
        match self {
            Self::Live(source) => {
                let revision = source.pairs_now(prefix, |pair| visit((&pair.key, Some(&pair.value)))).await?;
                Ok(ReadAt { revision: revision.0, at_ms: UnixMillis::now().0, timeline: None })
            }
            Self::Archived(point) => {
                let (revision, at_ms) = point
                    .visit(&mut |event: &Event| {
                        if event.key().starts_with(prefix) {
                            visit((event.key(), event.value().map(|value| &**value)));
                        }
                    })
                    .await?;
                Ok(ReadAt { revision: revision.0, at_ms: at_ms.0, timeline: Some(point.timeline) })
            }
        }
    }

    /// All Milvus deployments.
    pub(crate) async fn milvus(&self) -> Result<(ReadAt, Deployments)> {
        let mut milvus = Deployments::default();
        let read = self.visit(b"", &mut |change| milvus.load(change)).await?;
        Ok((read, milvus))
    }
}
