//! Chooses the point in time. Stops where the default would lose data, and warns where the choice may surprise.

use eyrie_archive::{
    Catalog, Completeness, EndBound, LostData, MissingData, PointInTime, RecoveryPoint, RestoreRequest, Revision,
    Scope, SourceLoss, Timeline,
};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use futures::TryStreamExt;

use super::instances;
use crate::repository::{Point, RequestedPoint, When, point_in_time};
use crate::restore::invocation::CommandLine;
use crate::restore::request::{InstanceSelection, ObjectMode, Request};
use crate::{Error, ErrorKind, Result};

/// The point in time to restore, and what the user must know about the choice.
pub(super) struct ChosenPoint {
    pub(super) chosen: Point,
    /// The files of its metadata.
    pub(super) point: RecoveryPoint,
    pub(super) warnings: Vec<String>,
}

/// If the store has lost everything, the default is the last point before that. Returns the warning that says so.
pub(super) fn move_default_before_loss(catalog: &Catalog, request: &mut Request) -> Option<String> {
    if request.point != RequestedPoint::default() || request.invocation.accepts_loss {
        return None;
    }
    let loss = catalog.source_loss().filter(SourceLoss::is_lost_store)?;
    request.point = RequestedPoint::before(&loss);
    Some(format!("the store has lost its collections, so the last point in time before that is used: {loss}"))
}

/// Resolves the requested point in time.
pub(super) async fn choose(
    archive: &Bucket,
    identities: &Identities,
    catalog: &Catalog,
    request: &Request,
) -> Result<ChosenPoint> {
    let asked = request.point.with_scope(Scope::MetadataOnly);
    let of_metadata = point_in_time::resolve(archive, catalog, identities, asked).await?;
    let line = catalog.required_timeline(of_metadata.timeline)?;
    let asked = Point::new(catalog, asked.at, line.id, revision_of(&of_metadata))?;
    let choice = Choice { catalog, request, line, asked };

    let mut warnings = Vec::from_iter(choice.check_loss()?);
    warnings.extend(of_metadata.uncertainty());

    let point = match choice.resolve_with_objects() {
        Ok(point) => RecoveryPoint { outage: of_metadata.outage, ..point },
        Err(error) if error.kind == ErrorKind::ObjectsMissing => return Err(choice.advise_on_objects(error).await),
        Err(error) => return Err(error),
    };
    let point =
        if point.stop == of_metadata.stop { RecoveryPoint { notes: of_metadata.notes, ..point } } else { point };
    warnings.extend(choice.check_fallback(revision_of(&point)).await?);
    let mut chosen = asked;
    chosen.revision = revision_of(&point);
    Ok(ChosenPoint { chosen, point, warnings })
}

/// The revision at which a resolved point ends.
pub(super) fn revision_of(point: &RecoveryPoint) -> Revision {
    match point.stop {
        EndBound::Revision(revision) | EndBound::Time { first: revision, .. } => revision,
    }
}

/// The command that restores what exists of a revision; `None` for a drill.
pub(super) async fn partial_command(request: &Request, point: Point) -> Option<CommandLine> {
    let typed = &request.invocation.command_line;
    let partial = typed.at_point(point).with(&["--partial"]);
    let is_in_use = match &request.objects {
        ObjectMode::Restore(to) if typed.is_restore() => {
            let prefix = to.at.as_ref().map(|root| root.prefix().to_string()).unwrap_or_default();
            matches!(to.bucket.list(&prefix).try_next().await, Ok(Some(_)))
        }
        _ => false,
    };
    (!typed.is_drill()).then(|| if is_in_use { partial.with(&["--into-existing"]) } else { partial })
}

/// A request, and the point that it asks for.
struct Choice<'a> {
    catalog: &'a Catalog,
    request: &'a Request,
    line: &'a Timeline,
    asked: Point,
}

impl Choice<'_> {
    /// Stops if the default point in time follows a large loss; returns a warning if the user chose such a point.
    fn check_loss(&self) -> Result<Option<String>> {
        let loss = self.catalog.source_loss().filter(|loss| self.follows(loss));
        let Some(loss) = loss.filter(|_| !self.request.invocation.accepts_loss) else { return Ok(None) };

        let mut earlier = self.typed().at_in(loss.timeline, loss.at());
        let verdict = self.catalog.verdict(self.catalog.required_timeline(loss.timeline)?, loss.revision);
        if !verdict.is_restorable() && self.restores_objects() && !earlier.is_drill() {
            earlier = earlier.with(&["--partial"]);
        }

        let danger =
            "A Milvus that runs on this point in time deletes the objects of the lost collections from its bucket";
        if loss.is_clean_up() {
            return Ok(Some(format!(
                "most collections were dropped earlier, and are not restored: {loss}. To get one of them, too, run \
                 afterwards {}",
                self.typed()
                    .other("restore", &["--identity"])
                    .with(&["--collection", "NAME"])
                    .with(&["--at", "before-drop"])
            )));
        }
        if !self.is_default() {
            return Ok(Some(format!(
                "this point in time follows a large loss at the source: {loss}. {danger}. For the point before the \
                 loss, run {earlier}"
            )));
        }
        let latest = self.typed().with(&["--at", "latest"]);
        let may_run = self.request.invocation.has_bucket && loss.timeline == self.line.id;
        let dropped = match loss.what {
            LostData::Collections { .. } if may_run && self.typed().is_restore() => {
                let running = self.typed().other("restore", &["--identity"]).with(&["--database", "default"]);
                let running = running.with(&["--at", "before-drop"]);
                format!(". If Milvus still runs, {running} restores the dropped collections of a database into it")
            }
            _ => String::new(),
        };
        Err(Error::new(ErrorKind::NotRestorable, format!("the source has lost data: {loss}")).advise(format!(
            "for the point before the loss, run {earlier}. If the loss was intended, run {latest}; {} ends \
             this question{dropped}",
            self.typed().other("acknowledge", &[])
        )))
    }

    /// Whether the requested revision has suffered the loss.
    fn follows(&self, loss: &SourceLoss) -> bool {
        if (self.line.id, self.asked.revision) <= (loss.timeline, loss.revision) {
            return false;
        }
        match loss.what {
            LostData::Collections { had, .. } => {
                self.collections_at(self.asked.revision).is_none_or(|has| has * 2 < had)
            }
            LostData::OtherCollections | LostData::Milvus | LostData::Keys { .. } => self.line.id != loss.timeline,
        }
    }

    /// The recovery point with the objects that the request needs.
    fn resolve_with_objects(&self) -> Result<RecoveryPoint> {
        let at = match self.request.point.at() {
            PointInTime::Latest => PointInTime::Latest,
            PointInTime::Revision(_) | PointInTime::Time(_) | PointInTime::Held(_) => {
                PointInTime::Revision(self.asked.revision)
            }
        };
        let resolve = |scope| self.catalog.resolve(RestoreRequest { at, timeline: Some(self.line.id), scope });
        let scope = match (self.restores_objects(), self.request.partial) {
            (true, false) => Scope::Everything,
            (true, true) => Scope::Partial,
            (false, _) => Scope::MetadataOnly,
        };

        // The index is rebuilt from the stored files, and the planner checks that no object is missing.
        let has_damaged_index =
            matches!(self.catalog.lack(self.line, self.asked.revision), Some(MissingData::DamagedIndex { .. }));
        if has_damaged_index && self.line.mirrored_to >= Some(self.asked.revision) {
            return Ok(RecoveryPoint { lacks: None, ..resolve(Scope::Partial)? });
        }

        let which = self.request.changes.as_ref().map(|changes| &changes.which);
        match (resolve(scope).map_err(Error::from), which) {
            // the missing objects may belong to another instance; the planner checks those of this one
            (Err(error), Some(InstanceSelection::One(_))) if error.kind == ErrorKind::ObjectsMissing => {
                Ok(RecoveryPoint { lacks: None, ..resolve(Scope::Partial)? })
            }
            (resolved, _) => resolved,
        }
    }

    /// Warns if `latest` is not the newest archived revision. Stops if the default lacks most of its collections.
    async fn check_fallback(&self, chosen: Revision) -> Result<Option<String>> {
        let newest = self.line.newest_revision().filter(|newest| *newest > chosen);
        let Some(newest) = newest.filter(|_| self.request.point.at() == PointInTime::Latest) else { return Ok(None) };
        let verdict = self.catalog.verdict(self.line, newest);
        let time = verdict.at_ms.map_or(String::new(), |at| format!(" ({at})"));
        let why = format!("the newest one, revision {newest}{time}, {verdict}");

        let partial = partial_command(self.request, self.asked).await.filter(|_| self.asked.revision > chosen);
        let instead = partial.map_or(String::new(), |partial| {
            format!("For revision {} with the objects that exist, run {partial}", self.asked.revision)
        });

        let has = self.collections_at(chosen).unwrap_or(u64::MAX);
        let newest_has = self.collections_at(newest).unwrap_or(0);
        if self.is_default() && verdict.state == Completeness::ObjectsMissing && newest_has > has.saturating_mul(2) {
            let cause = format!(
                "revision {chosen} is the newest complete point in time, but has only {has} of {newest_has} \
                 collections; {why}"
            );
            let next = format!("for revision {chosen}, run {}. {instead}", self.typed().at(self.line.id, chosen));
            return Err(Error::new(ErrorKind::NotRestorable, cause).advise(next));
        }
        let warning = format!("revision {chosen} is not the newest point in time; {why}. {instead}");
        Ok(Some(warning.trim_end_matches(['.', ' ']).to_owned()))
    }

    /// Names the commands that work although objects are missing in the archive.
    async fn advise_on_objects(&self, error: Error) -> Error {
        let typed = self.typed();
        let mut choices = Vec::new();
        let lack = self.catalog.lack(self.line, self.asked.revision);
        let is_in_bucket = matches!(lack, Some(MissingData::NotKept | MissingData::NotMirroredYet));
        if is_in_bucket && typed.is_restore() && self.request.metadata.is_some() {
            let metadata_only = typed.without(&["--into-existing"]).with(&["--metadata-only"]);
            choices.push(format!("if Milvus's bucket is intact, run {metadata_only}"));
        }
        if let Some(partial) = partial_command(self.request, self.asked).await {
            choices.push(format!("for everything except the missing objects, run {partial}"));
        }

        let mut earlier = self.catalog.timelines().rev().filter(|line| line.id <= self.line.id && line.source.objects);
        match earlier.find_map(|line| Some((line.id, self.catalog.newest_restorable(line)?))) {
            Some((timeline, at)) => {
                choices.push(format!("for the newest complete point in time, run {}", typed.at(timeline, at)));
            }
            None => choices.push(format!("to see what the archive has, run {}", typed.other("list", &[]))),
        }
        instances::or_select_one(error.advise(choices.join("; ")), self.catalog, Some(self.line.id))
    }

    fn collections_at(&self, revision: Revision) -> Option<u64> {
        self.line.summary_at(revision).map(|known| known.summary.collections)
    }

    /// Whether the user has named no point in time.
    fn is_default(&self) -> bool {
        self.request.point.when == When::Default
    }

    fn restores_objects(&self) -> bool {
        matches!(self.request.objects, ObjectMode::Restore(_))
    }

    fn typed(&self) -> &CommandLine {
        &self.request.invocation.command_line
    }
}
