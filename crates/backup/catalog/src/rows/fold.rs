//! Checks the records of row logs, and applies them.

use std::ops::Range;

use super::{ChannelPeriod, RowLog, RowLogFile, RowLogs};
use crate::catalog::Fault;
use crate::ids::{LivedMillis, Revision, Seq, UnixMillis};
use crate::record::{RowMark, RowRange, RowStop, RowsCut, RowsMerged, RowsStopped, Stored};

impl RowLogs {
    /// Parts may be skipped: their records are lost then, and [`RowLog::reach`] ends there.
    pub(crate) fn check_cut(&self, cut: &RowsCut) -> Result<(), Fault> {
        let known = self.logs.last().filter(|log| log.start == cut.log).map_or(0, |log| log.mark.parts);
        let follows = match &cut.file {
            Some(file) => known <= file.first && file.first <= file.last && file.last < cut.mark.parts,
            None => known <= cut.mark.parts,
        };
        if follows {
            Ok(())
        } else {
            Err(Fault::InvalidValues("a part of the row log has the number of an earlier one"))
        }
    }

    pub(crate) fn check_merged(&self, merged: &RowsMerged) -> Result<(), Fault> {
        let fault = Fault::InvalidValues("a merged file of the row log does not exactly cover existing files");
        self.covered(merged).map(drop).ok_or(fault)
    }

    pub(crate) fn add_cut(&mut self, seq: Seq, lived: LivedMillis, cut: &RowsCut) {
        if self.logs.last().is_none_or(|log| log.start != cut.log) {
            let start = cut.log.clone();
            let mark = RowMark::default();
            let files = Vec::new();
            let channels = Vec::new();
            self.logs.push(RowLog { start, files, mark, channels, lost: None, is_upgraded: false, is_damaged: false });
        }
        let Some(log) = self.logs.last_mut() else { return };
        if cut.mark.until_ms != log.mark.until_ms {
            self.stopped = None;
        }

        let RowMark { revision, checkpoint_ms, complete_ms, parts, .. } = cut.mark;
        let new = cut.file.clone().map(|file| RowLogFile { seq, file, lived, revision, checkpoint_ms, complete_ms });
        log.files.extend(new);
        if let Some(last) = log.files.last_mut().filter(|last| last.file.last.saturating_add(1) == parts) {
            last.complete_ms = complete_ms;
        }
        log.follow_channels(&cut.mark);
        log.mark = cut.mark.clone();
    }

    /// Returns the replaced files.
    pub(crate) fn merge(&mut self, merged: &RowsMerged) -> Vec<Stored> {
        let Some((log, range)) = self.covered(merged) else { return Vec::new() };
        let files = &mut self.logs[log].files;
        let RowLogFile { lived, complete_ms, .. } = files[range.end - 1];
        let new = RowLogFile { file: merged.file.clone(), lived, complete_ms, ..files[range.start] };
        files.splice(range, [new]).map(|old| old.file.stored).collect()
    }

    pub(crate) fn stop(&mut self, stopped: &RowsStopped) {
        if let Some(log) = self.logs.last_mut().filter(|log| stopped.kind == RowStop::Lost && log.lost.is_none()) {
            log.lost = Some(stopped.cause.clone());
            log.is_upgraded = stopped.is_upgrade;
            log.is_damaged = stopped.is_damage;
        }
        self.stopped = Some(stopped.clone());
    }

    /// Removes and returns the files of a range.
    pub(crate) fn expire(&mut self, range: &RowRange) -> Vec<Stored> {
        let Some(log) = self.logs.iter_mut().find(|log| log.start.began_ms == range.log) else { return Vec::new() };
        let expired = log.files.extract_if(.., |one| range.first <= one.file.first && one.file.last <= range.last);
        let expired = expired.map(|one| one.file.stored).collect();

        let oldest_ms = log.files.first().map_or(log.mark.checkpoint_ms, |first| first.checkpoint_ms);
        log.channels.retain(|period| period.until_ms.is_none_or(|until| until >= oldest_ms));
        expired
    }

    /// Removes the logs without files that were replaced before the revision `oldest`.
    pub(crate) fn forget_before(&mut self, oldest: Revision) {
        while let [first, second, ..] = &self.logs[..]
            && first.files.is_empty()
            && second.start.from <= oldest
        {
            self.logs.remove(0);
        }
    }

    /// The log and the files that have exactly the parts of a merged file.
    fn covered(&self, merged: &RowsMerged) -> Option<(usize, Range<usize>)> {
        let log = self.logs.iter().position(|log| log.start.began_ms == merged.log)?;
        let files = &self.logs[log].files;
        let start = files.binary_search_by_key(&merged.file.first, |one| one.file.first).ok()?;
        let last = files.binary_search_by_key(&merged.file.last, |one| one.file.last).ok()?;

        let covered = files.get(start..=last).filter(|covered| !covered.is_empty())?;
        let is_filled = covered.windows(2).all(|two| two[0].file.last.saturating_add(1) == two[1].file.first);
        is_filled.then_some((log, start..last + 1))
    }
}

impl RowLog {
    fn follow_channels(&mut self, mark: &RowMark) {
        let is_marked = |name: &str, since_ms: UnixMillis| {
            mark.channels.iter().any(|channel| channel.name == name && channel.since_ms == since_ms)
        };
        for period in self.channels.iter_mut().filter(|period| !is_marked(&period.name, period.since_ms)) {
            period.until_ms.get_or_insert(mark.complete_ms);
        }

        for channel in &mark.channels {
            if !self.channels.iter().any(|period| period.name == channel.name && period.until_ms.is_none()) {
                self.channels.push(ChannelPeriod {
                    name: channel.name.clone(),
                    since_ms: channel.since_ms,
                    until_ms: None,
                });
            }
        }
    }
}
