//! Decides which point in time a request means. Stops where the default would lose data, and warns where the choice
//! may surprise.

use eyrie_archive::findings::{PartialRestore, Remedy, Warning};
use eyrie_archive::{Archive, ChosenPoint, Error, ErrorKind, Point, RequestedPoint, Result, When};
use eyrie_catalog::default_restore::{DefaultRequest, DefaultRestore, Refusal};
use eyrie_catalog::names;
use eyrie_catalog::{
    Catalog, Completeness, LostData, MissingData, PointInTime, RestoreRequest, Revision, Scope, SourceLoss, Timeline,
};
use eyrie_milvus_formats::rebuild::is_derived;
use futures::TryStreamExt;

use crate::render::{Operation, describe_newest};
use crate::whole::request::{InstanceSelection, ObjectMode, Request};

/// The point in time to restore, and what the user must know about the choice.
pub(super) struct Decision {
    pub(super) chosen: Point,
    /// The files of its metadata.
    pub(super) point: ChosenPoint,
    pub(super) warnings: Vec<Warning>,
}

/// If the store has lost everything, the default is the last point before that. Returns the warning that says so.
pub(super) fn move_default_before_loss(catalog: &Catalog, request: &mut Request) -> Option<Warning> {
    if request.point != RequestedPoint::default() {
        return None;
    }
    let DefaultRestore::BeforeLoss { loss, .. } = choose_default(catalog, None, request) else { return None };
    request.point = RequestedPoint::before(&loss);
    Some(Warning::WentBeforeLoss)
}

fn choose_default(catalog: &Catalog, timeline: Option<&Timeline>, request: &Request) -> DefaultRestore {
    let needs_objects = request.restores_objects() && !request.partial;
    catalog.default_restore(DefaultRequest { timeline, needs_objects, accepts_loss: request.invocation.accepts_loss })
}

/// Resolves the requested point in time.
pub(super) async fn decide(archive: &Archive, catalog: &Catalog, request: &Request) -> Result<Decision> {
    let with_rebuilds = forgive_damaged_indexes(catalog, request);
    let catalog = with_rebuilds.as_ref().unwrap_or(catalog);

    let asked = request.point.with_scope(Scope::MetadataOnly);
    let of_metadata = archive.choose(catalog, asked).await?;
    let line = catalog.required_timeline(of_metadata.timeline)?;
    let asked = Point::new(catalog, asked.at, line.id, of_metadata.revision())?;
    let choice = Choice { archive, catalog, request, line, asked };

    if choice.is_default()
        && let DefaultRestore::Refused(refusal) = choose_default(catalog, Some(line), request)
    {
        choice.refuse(refusal).await?;
    }

    let mut warnings = Vec::from_iter(choice.warn_of_loss());
    warnings.extend(of_metadata.outage.map(|outage| Warning::InOutage { timeline: line.id, outage }));

    let point = match choice.choose_with_objects().await {
        Ok(point) => point.with_remarks_of(&of_metadata),
        Err(error) if error.kind == ErrorKind::ObjectsMissing => return Err(choice.advise_on_objects(error).await),
        Err(error) => return Err(error),
    };

    warnings.extend(choice.warn_of_fallback(point.revision()).await);
    let mut chosen = asked;
    chosen.revision = point.revision();
    let faults = choice.line.all_segment_faults().chain(&choice.line.mended_faults);
    warnings
        .extend(faults.filter(|fault| fault.may_affect(chosen.revision)).cloned().map(Warning::FollowsSegmentFault));
    Ok(Decision { chosen, point, warnings })
}

/// The catalog without the damage of files that Milvus computes again, if it has any. A drill tests the archive as it is.
fn forgive_damaged_indexes(catalog: &Catalog, request: &Request) -> Option<Catalog> {
    let paths = catalog.damaged().map(|(path, _)| path);
    let derived: Vec<_> =
        paths.filter(|path| names::object_source(path).is_some_and(|source| is_derived(source.as_str()))).collect();
    (!derived.is_empty() && request.operation() != Operation::Drill).then(|| catalog.clone().without_damage(derived))
}

/// The restore of what exists of a point in time.
pub(super) async fn restore_in_part(request: &Request, point: Point) -> PartialRestore {
    let is_bucket_used = match &request.objects {
        ObjectMode::Restore(to) if request.operation() == Operation::Restore => {
            let prefix = to.at.as_ref().map(|root| root.prefix().to_string()).unwrap_or_default();
            matches!(to.bucket.list(&prefix).try_next().await, Ok(Some(_)))
        }
        _ => false,
    };
    PartialRestore { point: point.into(), revision: point.revision, is_bucket_used }
}

/// A request, and the point that it asks for.
struct Choice<'a> {
    archive: &'a Archive,
    catalog: &'a Catalog,
    request: &'a Request,
    line: &'a Timeline,
    asked: Point,
}

impl Choice<'_> {
    /// Fails with the choices that the user has.
    async fn refuse(&self, refusal: Refusal) -> Result<()> {
        let (cause, remedy) = match refusal {
            // the choice of the point says which files are missing
            Refusal::NoPoint => return Ok(()),
            Refusal::Loss(loss) => {
                let may_run = self.request.invocation.has_bucket && loss.timeline == self.line.id;
                let remedy = Remedy::ChooseSideOfLoss {
                    before: RequestedPoint::before(&loss),
                    is_partial: self.is_partial_before(&loss),
                    may_restore_collections: may_run && matches!(loss.what, LostData::Collections { .. }),
                };
                (format!("etcd has lost data: {loss}"), remedy)
            }
            Refusal::FewCollections { complete, has, newest_has } => {
                let newest = self.line.newest_revision().unwrap_or(complete);
                let cause = format!(
                    "revision {complete} is the newest complete point in time, but has only {has} of {newest_has} \
                     collections; {}",
                    describe_newest(newest, &self.catalog.verdict(self.line, newest))
                );
                let remedy = match self.find_partial_after(complete).await {
                    Some(PartialRestore { is_bucket_used, .. }) if self.request.operation() != Operation::Drill => {
                        Remedy::RestoreAroundGap { is_bucket_used }
                    }
                    _ => Remedy::ChooseRevision { complete, point: RequestedPoint::revision(self.line.id, complete) },
                };
                (cause, remedy)
            }
        };
        Err(Error::new(ErrorKind::NotRestorable, cause).advise(remedy))
    }

    /// The warning for a point in time that follows a large loss.
    fn warn_of_loss(&self) -> Option<Warning> {
        if self.request.invocation.accepts_loss {
            return None;
        }
        let loss = self.catalog.source_loss()?;
        if !loss.affects(self.line, self.asked.revision) {
            None
        } else if loss.is_clean_up() {
            Some(Warning::FollowsCleanUp(loss))
        } else {
            Some(Warning::FollowsLoss { is_partial: self.is_partial_before(&loss), loss })
        }
    }

    /// Whether a restore of the point in time before a loss needs `--partial`.
    fn is_partial_before(&self, loss: &SourceLoss) -> bool {
        self.request.restores_objects() && !self.catalog.is_complete_before(loss)
    }

    /// The recovery point with the objects that the request needs.
    async fn choose_with_objects(&self) -> Result<ChosenPoint> {
        let at = match self.request.point.at() {
            PointInTime::Latest => self.find_last_copied().map_or(PointInTime::Latest, PointInTime::Revision),
            PointInTime::Revision(_) | PointInTime::Time(_) | PointInTime::Held(_) => {
                PointInTime::Revision(self.asked.revision)
            }
        };
        let choose =
            |scope| self.archive.choose(self.catalog, RestoreRequest { at, timeline: Some(self.line.id), scope });
        let scope = match (self.request.restores_objects(), self.request.partial) {
            (true, false) => Scope::Everything,
            (true, true) => Scope::Partial,
            (false, _) => Scope::MetadataOnly,
        };

        if self.catalog.lacks_only_index(self.line, self.asked.revision) {
            return Ok(choose(Scope::Partial).await?.without_lack());
        }

        let which = self.request.changes.as_ref().map(|changes| &changes.which);
        match (choose(scope).await, which) {
            // the missing objects may belong to another instance; the planner checks those of this one
            (Err(error), Some(InstanceSelection::One(_))) if error.kind == ErrorKind::ObjectsMissing => {
                Ok(choose(Scope::Partial).await?.without_lack())
            }
            (chosen, _) => chosen,
        }
    }

    /// The default of a partial restore around a gap. The objects of the last revisions were still being copied, so these
    /// would make further collections incomplete. The row log has their writes.
    fn find_last_copied(&self) -> Option<Revision> {
        let copied = self.line.mirrored_to.filter(|copied| *copied < self.asked.revision)?;
        let is_around_gap = self.request.partial
            && self.is_default()
            && self.request.restores_objects()
            && self.catalog.verdict(self.line, copied).state == Completeness::ObjectsMissing;
        (is_around_gap && !self.line.rows.is_empty()).then_some(copied)
    }

    /// Warns if `latest` is not the newest archived revision.
    async fn warn_of_fallback(&self, chosen: Revision) -> Option<Warning> {
        let newest = self.line.newest_revision().filter(|newest| *newest > chosen);
        let newest = newest?;
        if self.request.point.at() != PointInTime::Latest {
            return None;
        }
        let verdict = Box::new(self.catalog.verdict(self.line, newest));
        Some(Warning::NotNewest { chosen, newest, verdict, partial: self.find_partial_after(chosen).await })
    }

    /// The restore of what exists of the requested point, if that is later than a complete revision.
    async fn find_partial_after(&self, complete: Revision) -> Option<PartialRestore> {
        if self.asked.revision > complete { Some(restore_in_part(self.request, self.asked).await) } else { None }
    }

    /// Adds what works although objects are missing in the archive.
    async fn advise_on_objects(&self, error: Error) -> Error {
        let lack = self.catalog.lack(self.line, self.asked.revision);
        let is_in_bucket = matches!(lack, Some(MissingData::NotKept | MissingData::NotMirroredYet));
        let mut earlier = self.catalog.timelines().rev().filter(|line| line.id <= self.line.id && line.source.objects);
        let complete =
            earlier.find_map(|line| Some(RequestedPoint::revision(line.id, self.catalog.newest_restorable(line)?)));

        error.advise(Remedy::AvoidMissingObjects {
            may_use_bucket: is_in_bucket && self.request.metadata.is_some(),
            partial: restore_in_part(self.request, self.asked).await,
            complete,
            instances: self.line.source.milvus_roots.clone(),
        })
    }

    /// Whether the user has named no point in time.
    fn is_default(&self) -> bool {
        self.request.point.when == When::Default
    }
}
