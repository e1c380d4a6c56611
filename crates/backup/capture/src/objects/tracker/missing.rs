//! Decides about objects that the source does not have: since when they count as missing, until when they are needed,
//! and when they are tried again.

use std::collections::BTreeMap;

use eyrie_catalog::Revision;
use eyrie_catalog::record::{Collection, EXISTS_CAUSE, HoleCause, MissingObject};
use eyrie_milvus_formats::object::is_written_again;
use eyrie_milvus_formats::rebuild::is_derived;
use eyrie_milvus_formats::{LossImpact, ObjectName, References};

use super::holes::{Absence, Absences, Unnamed, UnnamedKind};
use super::{Content, History};
use super::{IndexUpdate, MISSES_UNTIL_LOST, Miss, ObjectTracker, PendingObject, Retry, State, Trust};

/// Which missing objects to try again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recheck {
    /// The objects that the newest revision needs.
    Needed,
    /// Also those that only earlier revisions need, or none.
    All,
}

impl ObjectTracker {
    /// The missing objects.
    pub(crate) fn absences(&mut self) -> &mut Absences {
        &mut self.absences
    }

    /// Whether the catalog may not say yet what is missing.
    pub(crate) fn has_unrecorded_absences(&self) -> bool {
        self.absences.is_changed
    }

    /// The source's bucket does not have the object, or only a part of it, or another content.
    pub(crate) fn not_found(&mut self, path: &str, miss: Miss) -> Retry {
        let Some(open) = self.open.get_mut(path) else { return Retry::No };
        open.misses += 1;
        if !open.is_holding {
            if matches!(miss, Miss::OtherSize(_)) && open.misses < MISSES_UNTIL_LOST {
                return Retry::Later;
            }
            self.set_aside(path);
            return Retry::No;
        }

        // A restore has Milvus compute such a file again, so no revision waits for it or lacks it.
        let is_derived = is_derived(path);

        let need = self.milvus.get(open.milvus).and_then(|references| references.need(&open.name));
        let is_extra = need == Some(LossImpact::Rebuilt) && !open.was_needed;
        let is_final = open.misses >= MISSES_UNTIL_LOST || is_extra || is_derived;
        let content = self.recorded.get(path).and_then(|known| known.content);
        let content = content.as_ref();
        let is_trusted = match open.trust {
            Trust::Full => true,
            Trust::IfAbsent => is_final && content.is_some_and(|content| !content.is_damaged),
            Trust::None => false,
        };
        // An earlier run has accepted the content that the first revision has.
        let is_settled = self.history == History::Continuous
            && open.since <= self.began_at
            && open.trust == Trust::Full
            && !self.absences.is_open(path);
        let is_meant = |content: &Content| is_settled && !content.is_zeroed || content.may_be_meant(path, open.len);
        if is_trusted && content.is_some_and(is_meant) {
            // the source lost it, but the archive has it and everything that it lists
            self.unchanged(path);
            return Retry::No;
        }
        if !is_final {
            return Retry::Later;
        }

        open.is_passed_over = need != Some(LossImpact::Required);
        if !is_derived && (open.was_needed || !open.is_passed_over) {
            let last_needed = open.last_needed().unwrap_or(self.now.before()).max(open.since);
            let to = open.is_passed_over.then_some(last_needed);
            let (code, cause) = miss.cause(open.len);
            let absence = Absence { from: open.since, to, cause, code, detail: open.detail(path) };
            self.absences.add(path, absence);
        }
        self.set_aside(path);
        Retry::No
    }

    /// Requests missing objects again. They get one attempt, and delay no revision.
    pub fn recheck(&mut self, which: Recheck) {
        if which == Recheck::All {
            self.request_unreferenced();
        }
        for path in self.set_aside.iter().filter(|path| which == Recheck::All || self.absences.is_open(path)) {
            if let Some(open) = self.open.get_mut(&path).filter(|open| open.state == State::Missing) {
                open.state = State::Waiting;
                self.queue.insert(open.turn(&path));
                self.retrying.insert(path);
            }
        }
    }

    /// Whether it is not decided yet if something that was missing still is.
    pub(crate) fn is_rechecking(&self) -> bool {
        let is_inherited = |one: &Unnamed| one.kind == UnnamedKind::Inherited && one.hole.to.is_none();
        !self.retrying.is_empty() || self.absences.unnamed.iter().any(is_inherited)
    }

    /// Ends the ranges whose objects the newest revision no longer needs.
    pub(crate) fn end_absences(&mut self) {
        // by now, this run has found out by itself what these revisions lack
        if self.mirrored_to() >= self.began_at {
            self.absences.end_unnamed(UnnamedKind::Inherited, self.began_at.before());
        }
        if self.has_unread() {
            return;
        }
        let before = self.now.before();
        if self.milvus.iter().all(|references| references.unreachable().is_none()) {
            self.absences.end_unnamed(UnnamedKind::Unparsed, before);
        }

        let is_ended = |ranges: &Vec<Absence>| ranges.iter().any(|range| range.to.is_none() && range.from <= self.now);
        let open = self.absences.objects.iter().filter(|(_, ranges)| is_ended(ranges)).map(|(path, _)| path);
        let unneeded: Vec<String> = open.filter(|path| !self.is_required(path)).cloned().collect();
        for path in unneeded {
            let until = self.open.get_mut(&path).and_then(|open| {
                open.is_passed_over = true;
                open.last_needed()
            });
            self.absences.end(&path, until.unwrap_or(before), self.now);
        }
    }

    /// A Milvus has appeared whose objects must be archived: until it is tracked, revisions may lack objects.
    pub(crate) fn note_untracked(&mut self, root: &str, from: Revision) {
        if self.absences.open_unnamed(UnnamedKind::Untracked).is_none() {
            let root = eyrie_text::printable(root);
            let cause =
                format!("a Milvus appeared at `{root}`; its objects are archived from the next full snapshot on");
            self.absences.add_unnamed(from, None, cause, UnnamedKind::Untracked);
        }
    }

    /// A full snapshot of this revision has no untracked Milvus.
    pub(crate) fn end_untracked(&mut self, at: Revision) {
        self.absences.end_unnamed(UnnamedKind::Untracked, at.before());
    }

    /// Opens a range if a value names an object that cannot be archived.
    pub(super) fn note_unreachable(&mut self, since: Revision) {
        let Some(first) = self.milvus.iter().find_map(|references| references.unreachable()) else { return };
        if self.absences.open_unnamed(UnnamedKind::Unparsed).is_none() {
            let cause = format!("an object cannot be archived: {first}");
            self.absences.add_unnamed(since, None, cause, UnnamedKind::Unparsed);
        }
    }

    /// Gives the objects that earlier runs did not find one attempt, for all revisions that lack them.
    pub(super) fn resume_absences(&mut self, is_continuous: bool) {
        let open = self.absences.objects.iter().filter_map(|(path, ranges)| {
            let range = ranges.iter().find(|range| range.to.is_none() && range.from <= self.now)?;
            // after a gap, a name that is written again may stand for another content
            Some((path.clone(), if is_continuous || range.detail.is_single { range.from } else { self.now }))
        });
        for (path, since) in open.collect::<Vec<_>>() {
            self.retry_since(path, since);
        }
        self.end_absences();
        self.request_unreferenced();
    }

    /// The missing objects whose names Milvus writes again, each with the first revision that lacks it.
    pub(crate) fn missing_written_again(&self) -> BTreeMap<String, Revision> {
        let missing = self.absences.objects.iter().filter(|(path, _)| is_written_again(path));
        let since = missing.filter_map(|(path, ranges)| {
            let range = ranges.iter().find(|range| range.to.is_none() && range.from < self.now)?;
            Some((path.clone(), range.from))
        });
        since.collect()
    }

    /// Decides after a gap which revisions these objects complete when they arrive. A log whose key was not written
    /// since it is missing completes all that lack it; any other object only those after the gap.
    pub(crate) fn resume_after_gap(&mut self, is_key_unchanged: impl Fn(&str, Revision) -> bool) {
        for (path, since) in self.missing_written_again() {
            let open = self.open.get(&path);
            if open.as_ref().is_some_and(|open| matches!(open.name, ObjectName::Log(..)))
                && is_key_unchanged(&path, since)
            {
                self.retry_since(path, since);
            } else {
                // later runs do not know of the gap, so the records must tell both contents apart
                self.absences.split(&path, self.now, open.and_then(|open| open.len));
            }
        }
    }

    /// Gives a missing object one attempt. If it is found, it is the one that revisions from `since` on need.
    fn retry_since(&mut self, path: String, since: Revision) {
        self.stop_holding(&path);
        self.hold_since(&path, since);
        if self.open.contains_key(&path) {
            self.retrying.insert(path);
        }
    }

    /// The metadata states another size for a pending object after revision `to`.
    pub(super) fn note_superseded(&mut self, path: &str, open: &PendingObject, to: Revision) {
        let has_content = self.content(path).is_some_and(|content| content.fits(path, open.len));
        // An interrupted run may have recorded a later content. It has then decided about the revisions before that.
        let replaced_at = self.recorded.get(path).and_then(|known| known.replaces_at);
        let from = replaced_at.map_or(open.since, |at| at.max(open.since));

        if open.is_holding && open.was_needed && from <= to && !(has_content && open.trust == Trust::Full) {
            let cause = "it was written again before it could be copied".into();
            self.absences.add(
                path,
                Absence { from, to: Some(to), cause, code: HoleCause::NotCopied, detail: open.detail(path) },
            );
        }
        self.absences.end(path, to, to.next());
    }

    /// Requests the missing objects that only earlier revisions reference.
    fn request_unreferenced(&mut self) {
        let ended = self.absences.objects.iter().filter(|(path, _)| !self.open.contains_key(*path));
        let ended = ended.filter_map(|(path, ranges)| {
            let range = ranges.iter().find(|range| range.detail.is_single)?;
            Some((path.clone(), range.from, range.to?, range.detail.len))
        });

        for (path, from, to, len) in ended.collect::<Vec<_>>() {
            let Some(known) = self.recorded.get(&path) else {
                let name = ObjectName::AsWritten(path.as_str().into());
                let open =
                    PendingObject { until: Some(to), len, is_passed_over: true, ..PendingObject::new(0, name, from) };
                self.queue.insert(open.turn(&path));
                self.retrying.insert(path.clone());
                self.open.insert(path, open);
                continue;
            };
            // it was copied for later revisions of this timeline
            let is_same = (known.is_used || known.used_to > Some(to)) && known.replaces_at.is_none();
            if is_same && known.content.as_ref().is_some_and(|content| content.fits(&path, len)) {
                let is_used = known.is_used;
                self.mark_used(path.clone(), from);
                if !is_used {
                    self.marks.push(IndexUpdate::Released { path: path.clone(), to });
                }
                self.absences.found(&path, from, Some(to));
            }
        }
    }

    /// Stops requesting an object until it is needed or checked again.
    pub(super) fn set_aside(&mut self, path: &str) {
        self.stop_holding(path);
        self.retrying.remove(path);
        let Some(open) = self.open.get_mut(path) else { return };
        self.queue.remove(&open.turn(path));
        open.state = State::Missing;
        open.misses = 0;
        self.set_aside.insert(path.to_owned());

        if let Some(until) = open.until {
            // whatever appears under a name that is written again need not be what these revisions referenced
            let is_final = open.name.is_fixed();
            self.release_recorded(path, until);
            if is_final || !self.absences.objects.contains_key(path) {
                self.open.remove(path);
                self.open_documents.remove(path);
                self.set_aside.remove(path);
            }
        }
    }

    /// Whether a document is still to be read. One that is missing will not be, and has a range of its own.
    fn has_unread(&self) -> bool {
        let is_coming =
            |path: &String| self.open.read(path, |open| open.name.is_document() && open.is_holding) == Some(true);
        self.milvus.iter().any(References::has_unread) && self.open_documents.iter().any(is_coming)
    }

    /// The segment or index of an object was dropped by the newest revision.
    pub(super) fn note_unneeded(&mut self, path: &str) {
        if !self.is_required(path)
            && let Some(open) = self.open.get_mut(path)
        {
            open.needed_until.get_or_insert(self.now.before());
        }
    }

    fn is_required(&self, path: &str) -> bool {
        let need = |open: PendingObject| self.milvus.get(open.milvus)?.need(&open.name);
        self.open.get(path).and_then(need) == Some(LossImpact::Required)
    }
}

impl PendingObject {
    fn detail(&self, path: &str) -> MissingObject {
        let collection = self.collection.map(|id| Collection { id: id.0, name: None });
        let is_single = !self.name.is_document() && !self.name.is_folder() && !is_written_again(path);
        MissingObject { collection, len: self.len, is_single }
    }
}

impl Miss {
    fn cause(self, expected_len: Option<u64>) -> (HoleCause, String) {
        let exists = |problem: String| (HoleCause::NotAccepted, format!("{EXISTS_CAUSE}{problem}"));
        match (self, expected_len) {
            (Self::OtherSize(len), Some(expected)) => {
                exists(format!("{len} bytes of it, but the metadata says {expected}"))
            }
            (Self::Cut(len), _) => exists(format!("{len} bytes of it, and its format shows that it is incomplete")),
            _ => (HoleCause::NotCopied, "not found in Milvus's bucket".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::TimelineId;

    use super::super::known::{Known, Recorded};
    use super::*;

    const PATH: &str = "stats_log/1/2/3/100/1";

    /// The revisions that lack an object which is pending since revision 6, and has another size after `to`.
    fn missing_range(replaces_at: Option<i64>, to: i64) -> Option<(i64, i64)> {
        let recorded = Recorded { is_used: true, replaces_at: replaces_at.map(Revision), ..Recorded::default() };
        let known = Known {
            timeline: TimelineId(1),
            recorded: [(PATH.to_owned(), recorded)].into_iter().collect(),
            damaged: Vec::new(),
            used_since: Default::default(),
            absences: Absences::default(),
        };
        let mut tracker = ObjectTracker::new(Vec::new(), known);
        let pending = PendingObject::new(0, ObjectName::AsWritten(PATH.into()), Revision(6));

        tracker.note_superseded(PATH, &PendingObject { is_holding: true, was_needed: true, ..pending }, Revision(to));
        let range = tracker.absences.objects.get(PATH)?.first()?;
        Some((range.from.0, range.to?.0))
    }

    #[test]
    fn revisions_before_a_recorded_content_are_not_judged_by_it() {
        assert_eq!(missing_range(None, 6), Some((6, 6)));
        assert_eq!(missing_range(Some(7), 6), None);
        assert_eq!(missing_range(Some(7), 8), Some((7, 8)));
    }
}
