//! Resolves a point in time to the files needed to restore it, or explains why it can't be restored and suggests
//! alternatives.

use std::fmt;

use eyrie_text::{advice, command};
use serde::{Serialize, Serializer};

use crate::record::Stored;
use crate::{
    Error, ErrorKind,
    catalog::{Catalog, Full, Outage, Timeline},
    holds::{Held, Label},
    ids::{Revision, TimelineId, UnixMillis},
    record::Segment,
    spans::{Cause, MissingData, RevisionPoint, RevisionRange, Run, known_until, point},
};

/// The point in time to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointInTime {
    /// The newest recoverable revision.
    Latest,
    /// A specific revision.
    Revision(Revision),
    /// The state at this time, by the writer's clock.
    Time(UnixMillis),
    /// The revision of a hold.
    Held(Label),
}

/// What to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Metadata and all objects that it references.
    Everything,
    /// Metadata and the available objects.
    #[serde(rename = "what_is_there")]
    Partial,
    MetadataOnly,
}

/// A request to restore a point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoreRequest {
    /// The point in time.
    pub at: PointInTime,
    /// The timeline. Default: the current one, or for a time the one that was current then.
    pub timeline: Option<TimelineId>,
    /// What to restore.
    pub scope: Scope,
}

/// Where to stop applying the change log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EndBound {
    /// After this revision.
    Revision(Revision),
    /// Within the last segment: after the newest revision that is not later than `at_ms`, one of `first..=last`. Only
    /// the segment contains the times: read it, then resolve that revision so that its objects are checked, too.
    Time {
        /// The time.
        at_ms: UnixMillis,
        /// The oldest possible revision.
        first: Revision,
        /// The newest possible revision.
        last: Revision,
    },
}

/// The files and steps to restore a point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecoveryPoint {
    pub timeline: TimelineId,
    /// Where to stop applying the change log.
    pub stop: EndBound,
    /// The full snapshot to begin with.
    pub full: Full,
    /// The change-log segments to apply, in order. The first may begin before the snapshot; revisions up to the
    /// snapshot's are skipped.
    pub tail: Vec<Segment>,
    /// Data that is not restored although the revision references it; only if the [`Scope`] allows it.
    pub lacks: Option<MissingData>,
    /// Newer revisions of this timeline in the archive, which the restore discards.
    pub gives_up: Option<DiscardedRevisions>,
    /// Time at which the archive was last up to date; later changes of the source are not in it.
    pub known_until_ms: Option<UnixMillis>,
    /// The archive's newest timeline, if that is a later one.
    #[serde(skip)]
    pub later_timeline: Option<TimelineId>,
    /// The outage of the backup that contains the requested time. The point is the state before it.
    pub outage: Option<Outage>,
    /// Notes for the user.
    pub notes: Vec<PointNote>,
}

/// A note on a recovery point. In JSON, its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointNote {
    /// No `verify` has read its chain.
    Unverified,
    /// The writer's clock was set back at this revision.
    ClockSetBack(Revision),
    /// The point's timeline is not the newest one.
    TimelineEnded(TimelineId),
    /// Another timeline has the same revision.
    OtherTimeline(TimelineId, Revision),
}

impl fmt::Display for PointNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unverified => f.write_str("this snapshot chain has not been verified yet"),
            Self::ClockSetBack(revision) => write!(
                f,
                "the writer's clock was set back at revision {revision}: near this revision, select the point in time \
                 by revision, not by time"
            ),
            Self::TimelineEnded(id) => write!(f, "timeline {id} ended when timeline {} began", id.0 + 1),
            Self::OtherTimeline(other, revision) => {
                write!(
                    f,
                    "timeline {other} also has a revision {revision}; to select that one, pass --timeline {other}"
                )
            }
        }
    }
}

impl Serialize for PointNote {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Catalog {
    /// The files of the row log that a restore of this point may need.
    pub fn row_files_of(&self, point: &RecoveryPoint) -> Vec<Stored> {
        let Some(line) = self.timeline(point.timeline) else { return Vec::new() };
        let (EndBound::Revision(revision) | EndBound::Time { first: revision, .. }) = point.stop;
        let last = point.tail.last().map_or(revision, |segment| segment.last);
        line.rows.needed(revision, last).map(|one| one.file.stored.clone()).collect()
    }
}

impl RecoveryPoint {
    /// The files of its change log. Other segments are in their records.
    pub fn tail_files(&self) -> impl Iterator<Item = &Stored> + Clone {
        self.tail.iter().filter(|segment| segment.inline.is_none()).map(|segment| &segment.stored)
    }
}

/// Revisions that a restore to an earlier point in time discards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct DiscardedRevisions {
    /// The first discarded revision.
    pub from: Revision,
    /// The newest revision in the archive.
    pub to: RevisionPoint,
}

fn say(point: &RevisionPoint) -> String {
    match point.at_ms {
        Some(at) => format!("revision {} ({at})", point.revision),
        None => format!("revision {}", point.revision),
    }
}

fn too_early(timeline: TimelineId, oldest: &RevisionPoint) -> Error {
    let what = format!(
        "this point in time is older than the oldest restorable revision of timeline {timeline}, which is {}",
        say(oldest)
    );
    Error::new(ErrorKind::NotRestorable, what).advise(format!("use --timeline {timeline} --at {}", oldest.revision))
}

/// `latest` would select the current timeline, so the advice names any other.
fn too_late(line: &Timeline, last: Revision, current: TimelineId) -> Error {
    let until = known_until(line, last).map_or(String::new(), |known| format!(", which was up to date until {known}"));
    let what = format!(
        "this point in time is newer than the archived data of timeline {}{until}; the newest restorable revision is {}",
        line.id,
        say(&point(line, last))
    );
    let timeline = if line.id == current { String::new() } else { format!("--timeline {} ", line.id) };
    Error::new(ErrorKind::NotRestorable, what).advise(format!("use {timeline}--at latest"))
}

fn lost(cause: &Cause, before: Option<RevisionPoint>, after: Option<RevisionPoint>) -> Error {
    let what = format!("this point in time cannot be restored: {cause}. Nearest: {}", nearest(&before, &after));
    Error::new(ErrorKind::NotRestorable, what)
}

fn incomplete(lack: &MissingData, before: Option<RevisionPoint>, after: Option<RevisionPoint>) -> Error {
    let nearest = nearest(&before, &after);
    let what =
        format!("this point in time cannot be restored completely: {lack}. Nearest complete points in time: {nearest}");
    Error::new(ErrorKind::ObjectsMissing, what).advise(advice!(
        "restore everything else with --partial; or choose another point in time ({}); or, if Milvus's bucket is \
         intact, use --metadata-only",
        command!("list")
    ))
}

fn nearest(before: &Option<RevisionPoint>, after: &Option<RevisionPoint>) -> String {
    match (before, after) {
        (Some(before), Some(after)) => format!("{} before it, {} after it", say(before), say(after)),
        (Some(before), None) => format!("{} before it", say(before)),
        (None, Some(after)) => format!("{} after it", say(after)),
        (None, None) => "none".into(),
    }
}

/// `other` is an older timeline and its last revision.
fn nothing_yet(timeline: TimelineId, other: Option<(TimelineId, Revision)>) -> Error {
    let what = format!("timeline {timeline} has no full snapshot yet and cannot be restored");
    let Some((other, revision)) = other else { return Error::new(ErrorKind::NotRestorable, what) };
    Error::new(ErrorKind::NotRestorable, format!("{what}. Timeline {other} can be restored up to revision {revision}"))
        .advise(format!("use --timeline {other}"))
}

impl Catalog {
    /// The timeline that a user has asked for.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn required_timeline(&self, asked: TimelineId) -> Result<&Timeline, Error> {
        let unknown = || format!("timeline {asked} does not exist; the newest is {}", self.current().id);
        self.timeline(asked).ok_or_else(|| Error::new(ErrorKind::NotRestorable, unknown()))
    }

    /// Determines the files needed to restore a point in time.
    ///
    /// # Errors
    /// [`Error`], with the nearest alternatives.
    pub fn resolve(&self, ask: RestoreRequest) -> Result<RecoveryPoint, Error> {
        let line = self.line_of(ask)?;
        let resolved = self.resolve_in(line, ask);
        match ask.at {
            PointInTime::Latest | PointInTime::Held(_) => resolved,
            PointInTime::Time(at_ms) => resolved.map(|point| RecoveryPoint { outage: line.outage_at(at_ms), ..point }),
            PointInTime::Revision(number) if let (Err(_), Err(error)) = (&resolved, self.refuse_unix_time(number)) => {
                Err(error)
            }
            PointInTime::Revision(_) if ask.timeline.is_some() => resolved,
            PointInTime::Revision(revision) => self.mention_other_timeline(resolved, revision),
        }
    }

    /// Refuses a number that looks like a Unix time, unless it is a revision of some timeline.
    ///
    /// # Errors
    /// Names that time.
    pub fn refuse_unix_time(&self, number: Revision) -> Result<(), Error> {
        let Some((time, _)) = UnixMillis::of_number(number.0.unsigned_abs()) else { return Ok(()) };
        let has_it = |line: &Timeline| {
            line.fulls.values().any(|full| full.taken.revision <= number)
                && line.newest_revision() >= Some(number.before())
        };
        if self.timelines().any(has_it) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::NotRestorable,
            format!("{number} looks like the Unix time of {time}, and is not a revision of this archive"),
        )
        .advise(format!("for that time, write @{number} or {time}")))
    }

    /// A revision without a timeline is one of the current timeline, but the user may mean an earlier one.
    fn mention_other_timeline(
        &self,
        resolved: Result<RecoveryPoint, Error>,
        revision: Revision,
    ) -> Result<RecoveryPoint, Error> {
        let has_revision = |line: &&Timeline| self.runs(line).iter().any(|run| run.has(revision));
        let Some(other) = self.timelines().rev().skip(1).find(has_revision) else { return resolved };
        let other = other.id;
        match resolved {
            Ok(mut point) => {
                point.notes.push(PointNote::OtherTimeline(other, revision));
                Ok(point)
            }
            Err(error) if error.kind == ErrorKind::NotRestorable => {
                Err(error.advise(format!("timeline {other} has this revision: use --timeline {other} --at {revision}")))
            }
            Err(error) => Err(error),
        }
    }

    fn resolve_in(&self, line: &Timeline, ask: RestoreRequest) -> Result<RecoveryPoint, Error> {
        let runs = self.runs(line);
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else {
            let older = self.timelines().rev().find_map(|line| Some((line.id, self.runs(line).last()?.to)));
            return Err(nothing_yet(line.id, older));
        };
        let stop = match ask.at {
            PointInTime::Latest => self.latest(line, &runs, ask.scope)?,
            PointInTime::Revision(revision) if revision < first.from => {
                return Err(too_early(line.id, &point(line, first.from)));
            }
            PointInTime::Revision(revision)
                if revision > last.to && line.newest_revision().is_none_or(|new| revision > new) =>
            {
                return Err(too_late(line, last.to, self.current().id));
            }
            PointInTime::Revision(revision) => EndBound::Revision(revision),
            PointInTime::Held(label) => EndBound::Revision(self.required_hold(label)?.revision),
            PointInTime::Time(at_ms) => self.stop_at(line, &runs, at_ms)?,
        };
        self.target(line, &runs, stop, ask.scope)
    }

    fn line_of(&self, ask: RestoreRequest) -> Result<&Timeline, Error> {
        if let PointInTime::Held(label) = ask.at {
            let Held { timeline, .. } = self.required_hold(label)?;
            if ask.timeline.is_some_and(|asked| asked != timeline) {
                let what = format!("the hold {label} belongs to timeline {timeline}");
                return Err(Error::new(ErrorKind::NotRestorable, what).advise("remove --timeline"));
            }
            return self.required_timeline(timeline);
        }
        if let Some(asked) = ask.timeline {
            return self.required_timeline(asked);
        }
        let PointInTime::Time(at_ms) = ask.at else { return Ok(self.current()) };
        let then = self.timelines().rev().find(|line| line.began_at_ms <= at_ms);
        Ok(then.or_else(|| self.timelines().next()).unwrap_or_else(|| self.current()))
    }

    /// The newest revision that can be restored with the given scope.
    fn latest(&self, line: &Timeline, runs: &[Run], scope: Scope) -> Result<EndBound, Error> {
        let newest = runs.last().map(|run| run.to).unwrap_or_default();
        if scope != Scope::Everything {
            return Ok(EndBound::Revision(newest));
        }
        match self.whole_spans(line).last() {
            Some((_, to)) => Ok(EndBound::Revision(to.revision)),
            None => {
                let lack = self.lack(line, newest).unwrap_or(MissingData::NotMirroredYet);
                Err(incomplete(&lack, None, None))
            }
        }
    }

    /// First and last revisions of the ranges that can be restored completely.
    fn whole_spans(&self, line: &Timeline) -> Vec<(RevisionPoint, RevisionPoint)> {
        self.stretches(line)
            .into_iter()
            .filter_map(|stretch| match stretch {
                RevisionRange::Span(span) if span.lacks.is_none() => Some((span.from, span.to)),
                _ => None,
            })
            .collect()
    }

    /// The newest revision that existed at `at_ms`.
    fn stop_at(&self, line: &Timeline, runs: &[Run], at_ms: UnixMillis) -> Result<EndBound, Error> {
        let last = runs.last().map(|run| run.to).unwrap_or_default();
        if known_until(line, last).is_none_or(|known| at_ms > known) {
            return Err(too_late(line, last, self.current().id));
        }
        let full = line.fulls.values().rev().find(|full| full.taken.taken_at_ms <= at_ms && self.is_good(full));
        let full = full.map(|full| full.taken.revision);
        let piece = line.tail.values().rev().map(|piece| &piece.segment).find(|piece| piece.first_at_ms <= at_ms);
        let piece = piece.filter(|piece| full.is_none_or(|full| full < piece.last));
        match piece {
            Some(piece) if piece.last_at_ms <= at_ms => self.not_in_break(line, runs, piece.last, at_ms),
            Some(piece) => {
                let first = full.map_or(piece.first, |full| full.max(piece.first));
                Ok(EndBound::Time { at_ms, first, last: piece.last })
            }
            None => match full {
                Some(full) => self.not_in_break(line, runs, full, at_ms),
                None => {
                    let oldest = point(line, runs.first().map(|run| run.from).unwrap_or_default());
                    Err(too_early(line.id, &oldest))
                }
            },
        }
    }

    /// Rejects a time after the end of a recoverable range: changes up to that time may be missing in the archive.
    fn not_in_break(
        &self,
        line: &Timeline,
        runs: &[Run],
        revision: Revision,
        at_ms: UnixMillis,
    ) -> Result<EndBound, Error> {
        let ends = runs.iter().position(|run| run.to == revision);
        let after = ends.and_then(|at| runs.get(at + 1)).map(|run| point(line, run.from));
        let before = point(line, revision);
        let seen = line.seen.filter(|seen| seen.revision == revision).map(|seen| seen.at_ms);
        let broken = ends.is_some() && (after.is_some() || line.tail_head.is_none());
        if broken && before.at_ms.max(seen).is_none_or(|known| at_ms > known) {
            let to = after.map(|after| after.revision.before());
            let cause = self.cause_of(line, revision.next(), to);
            return Err(lost(&cause, Some(before), after));
        }
        Ok(EndBound::Revision(revision))
    }

    fn target(&self, line: &Timeline, runs: &[Run], stop: EndBound, scope: Scope) -> Result<RecoveryPoint, Error> {
        let (oldest, newest) = match stop {
            EndBound::Revision(revision) => (revision, revision),
            EndBound::Time { first, last, .. } => (first, last),
        };
        let Some(run) = runs.iter().find(|run| run.has(oldest) && run.has(newest)) else {
            let before = runs.iter().rev().find(|run| run.to < oldest).map(|run| point(line, run.to));
            let after = runs.iter().find(|run| run.from > oldest).map(|run| point(line, run.from));
            let from = before.map_or(oldest, |before| before.revision.next());
            let cause = self.cause_of(line, from, after.map(|after| after.revision.before()));
            return Err(lost(&cause, before, after));
        };
        let lacks = if scope == Scope::MetadataOnly { None } else { self.lack(line, oldest) };
        if let Some(lack) = lacks.clone()
            && scope == Scope::Everything
        {
            let whole = self.whole_spans(line);
            let before = whole.iter().rev().map(|(_, to)| *to).find(|to| to.revision < oldest);
            let after = whole.iter().map(|(from, _)| *from).find(|from| from.revision > oldest);
            return Err(incomplete(&lack, before, after));
        }
        let Some((full, tail)) = self.chain_to(line, oldest, newest) else {
            // Unreachable for catalogs written by this program: requires a checkpoint with overlapping segments.
            return Err(lost(&Cause::RecordsLost, None, None));
        };
        let full = full.clone();
        let tail: Vec<Segment> = tail.into_iter().map(|piece| piece.segment.clone()).collect();
        let last = point(line, runs.last().map_or(run.to, |run| run.to));
        Ok(RecoveryPoint {
            timeline: line.id,
            stop,
            notes: self.notes(line, &full, &tail, stop),
            full,
            tail,
            lacks,
            gives_up: (last.revision > newest).then(|| DiscardedRevisions { from: newest.next(), to: last }),
            // later revisions that cannot be restored are lost too
            known_until_ms: match line.newest_revision() {
                Some(known) if known > last.revision => last.at_ms,
                _ => line.seen.map(|seen| seen.at_ms),
            },
            later_timeline: Some(self.current().id).filter(|newest| *newest != line.id),
            outage: None,
        })
    }

    fn notes(&self, line: &Timeline, full: &Full, tail: &[Segment], stop: EndBound) -> Vec<PointNote> {
        let mut notes = Vec::new();
        if full.verified.is_none() {
            notes.push(PointNote::Unverified);
        }
        let back = tail.windows(2).find(|two| two[1].first_at_ms < two[0].last_at_ms);
        if let (Some(two), EndBound::Time { .. }) = (back, stop) {
            notes.push(PointNote::ClockSetBack(two[1].first));
        }
        if line.id != self.current().id {
            notes.push(PointNote::TimelineEnded(line.id));
        }
        notes
    }
}
