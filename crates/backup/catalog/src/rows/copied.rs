//! The row logs of a replica: what it lacks of its origin's, and how it adds that.

use std::ops::Range;

use super::{ChannelPeriod, RowLog, RowLogFile, RowLogs};
use crate::ids::UnixMillis;
use crate::record::{RowFile, Stored};

impl RowLogs {
    /// Pairs the logs of an origin with a replica's. Those that the replica's retention has removed are left out.
    pub(crate) fn paired<'a>(&'a self, own: &'a [RowLog]) -> impl Iterator<Item = (&'a RowLog, Option<&'a RowLog>)> {
        // retention removes logs from the front, and never the last one
        let last_known = own.last().and_then(|last| self.logs.iter().position(|log| log.start == last.start));
        self.logs.iter().enumerate().filter_map(move |(at, theirs)| {
            let own = own.iter().find(|own| own.start == theirs.start);
            (own.is_some() || Some(at) > last_known).then_some((theirs, own))
        })
    }

    /// Takes over the origin's state of a log. The files stay, and so do the periods of channels that they belong to.
    pub(crate) fn set_copied_log(&mut self, mut new: RowLog) {
        let Some(own) = self.logs.iter_mut().find(|own| own.start == new.start) else {
            self.logs.push(new);
            return;
        };

        let is_known = |period: &ChannelPeriod| {
            new.channels.iter().any(|theirs| theirs.name == period.name && theirs.since_ms == period.since_ms)
        };
        let mut earlier: Vec<_> = own.channels.drain(..).filter(|period| !is_known(period)).collect();
        for period in &mut earlier {
            period.until_ms.get_or_insert(own.mark.complete_ms);
        }
        new.channels.splice(..0, earlier);

        new.files = std::mem::take(&mut own.files);
        if let Some(last) = new.files.last_mut().filter(|last| last.file.last.saturating_add(1) == new.mark.parts) {
            last.complete_ms = new.mark.complete_ms;
        }
        *own = new;
    }

    /// Returns the replaced files.
    pub(crate) fn add_copied_file(&mut self, log: UnixMillis, mut new: RowLogFile) -> Vec<Stored> {
        let Some(log) = self.logs.iter_mut().find(|own| own.start.began_ms == log) else { return Vec::new() };
        let range = log.overlapping(&new.file);
        // the number tells the recipients, which all parts of a file share
        new.seq = log.files[range.clone()].first().map_or(new.seq, |first| first.seq);

        let path = new.file.stored.path.clone();
        log.files.splice(range, [new]).map(|old| old.file.stored).filter(|old| old.path != path).collect()
    }
}

impl RowLog {
    /// The log as [`CopiedItem::RowLog`](crate::record::CopiedItem::RowLog) has it.
    pub(crate) fn without_files(&self) -> Self {
        Self {
            start: self.start.clone(),
            files: Vec::new(),
            mark: self.mark.clone(),
            channels: self.channels.clone(),
            lost: self.lost.clone(),
            ..*self
        }
    }

    /// The positions of the files that have any part of `file`.
    pub(crate) fn overlapping(&self, file: &RowFile) -> Range<usize> {
        let start = self.files.partition_point(|one| one.file.last < file.first);
        start..self.files.partition_point(|one| one.file.first <= file.last).max(start)
    }
}
