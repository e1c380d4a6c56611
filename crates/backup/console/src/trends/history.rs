//! Samples, merged into a fixed number of intervals for each period. No I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::{TREND_GAP_MS, TREND_INTERVALS};

/// How far a chart goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Period {
    Hour,
    Day,
    Month,
    Year,
}

/// One sample. `None` is unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Figures {
    /// Whether there should be an RPO of rows.
    pub(super) has_rows: bool,
    pub(super) rows_rpo_ms: Option<u64>,
    pub(super) metadata_rpo_ms: Option<u64>,
    pub(super) stored_bytes: Option<u64>,
}

/// The samples of one interval. A figure is `None` if no sample has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Interval {
    from_ms: i64,
    /// The largest sample.
    rows_rpo_ms: Option<u64>,
    /// The largest sample.
    metadata_rpo_ms: Option<u64>,
    /// The last sample.
    stored_bytes: Option<u64>,
    /// The sum of the changes between consecutive samples.
    growth_bytes: Option<i64>,
    /// A part of it was not measured, or a figure was unknown, so the RPO may have been larger.
    partial: bool,
}

/// The intervals of all periods.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// Each list is ordered by time, and has only intervals with samples.
    periods: BTreeMap<Period, Vec<Interval>>,
    /// Time and stored size of the last sample of this process.
    #[serde(skip)]
    last: Option<(i64, Option<u64>)>,
}

impl Period {
    const ALL: [Self; 4] = [Self::Hour, Self::Day, Self::Month, Self::Year];

    /// The length of its intervals in milliseconds, and their number.
    pub(crate) fn intervals(self) -> (i64, usize) {
        TREND_INTERVALS[self as usize]
    }

    /// The beginning of its first interval, and the end of the present one.
    pub(crate) fn bounds_ms(self, now_ms: i64) -> (i64, i64) {
        let (length_ms, count) = self.intervals();
        let to_ms = self.start_ms(now_ms) + length_ms;
        (to_ms - length_ms * count as i64, to_ms)
    }

    fn start_ms(self, at_ms: i64) -> i64 {
        at_ms - at_ms.rem_euclid(self.intervals().0)
    }
}

impl History {
    /// Adds a sample. Returns whether the history should be saved: a new interval has begun, or has a new figure.
    pub(super) fn record(&mut self, now_ms: i64, figures: Figures) -> bool {
        let previous = self.last.replace((now_ms, figures.stored_bytes));
        let previous = previous.filter(|(at_ms, _)| (0..=TREND_GAP_MS).contains(&(now_ms - at_ms)));
        let sizes = previous.and_then(|(_, before)| before.zip(figures.stored_bytes));
        let growth_bytes = sizes.map(|(before, now)| now as i64 - before as i64);

        let mut is_due = false;
        for period in Period::ALL {
            let intervals = self.periods.entry(period).or_default();
            let from_ms = period.start_ms(now_ms);
            let place = intervals.partition_point(|interval| interval.from_ms < from_ms);
            if intervals.get(place).is_none_or(|interval| interval.from_ms != from_ms) {
                intervals.insert(place, Interval { from_ms, ..Interval::default() });
                is_due = true;
            }

            if previous.is_none() {
                // the gap began in the interval of the last sample
                let gap_place = if intervals[place].is_empty() { place.saturating_sub(1) } else { place };
                intervals[gap_place..=place].iter_mut().for_each(|interval| interval.partial = true);
            }
            is_due |= intervals[place].add(figures, growth_bytes);
            trim(intervals, period.intervals().1, now_ms);
        }
        is_due
    }

    /// The intervals of a period that have samples.
    pub(crate) fn intervals(&self, period: Period, now_ms: i64) -> Vec<Interval> {
        let (from_ms, to_ms) = period.bounds_ms(now_ms);
        let all = self.periods.get(&period).into_iter().flatten();
        all.filter(|interval| (from_ms..to_ms).contains(&interval.from_ms)).cloned().collect()
    }

    /// The shortest period that shows all samples, but no more than a month.
    pub(crate) fn default_period(&self, now_ms: i64) -> Period {
        let has_all = |period: &Period| {
            let oldest = self.periods.get(period).and_then(|intervals| intervals.first());
            oldest.is_none_or(|oldest| oldest.from_ms > period.bounds_ms(now_ms).0)
        };
        [Period::Hour, Period::Day].into_iter().find(has_all).unwrap_or(Period::Month)
    }
}

impl Interval {
    /// Returns whether it has another set of figures afterwards.
    fn add(&mut self, figures: Figures, growth_bytes: Option<i64>) -> bool {
        let known_before = self.known();
        self.rows_rpo_ms = self.rows_rpo_ms.max(figures.rows_rpo_ms);
        self.metadata_rpo_ms = self.metadata_rpo_ms.max(figures.metadata_rpo_ms);
        self.stored_bytes = figures.stored_bytes.or(self.stored_bytes);
        self.growth_bytes = self.growth_bytes.into_iter().chain(growth_bytes).reduce(i64::saturating_add);
        self.partial |= figures.metadata_rpo_ms.is_none() || (figures.has_rows && figures.rows_rpo_ms.is_none());
        self.known() != known_before
    }

    fn known(&self) -> [bool; 4] {
        let Self { rows_rpo_ms, metadata_rpo_ms, stored_bytes, growth_bytes, .. } = self;
        [rows_rpo_ms.is_some(), metadata_rpo_ms.is_some(), stored_bytes.is_some(), growth_bytes.is_some()]
    }

    fn is_empty(&self) -> bool {
        !self.known().contains(&true)
    }
}

/// Drops the intervals that are furthest from now, so that a wrong clock displaces only as many as it has added.
fn trim(intervals: &mut Vec<Interval>, count: usize, now_ms: i64) {
    while intervals.len() > count {
        let distance = |place: usize| intervals[place].from_ms.abs_diff(now_ms);
        let last = intervals.len() - 1;
        intervals.remove(if distance(last) > distance(0) { last } else { 0 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const DAY: i64 = 1440 * MINUTE;

    fn figures(rpo_ms: u64, stored_bytes: u64) -> Figures {
        Figures { metadata_rpo_ms: Some(rpo_ms), stored_bytes: Some(stored_bytes), ..Figures::default() }
    }

    #[test]
    fn interval_has_the_worst_rpo_the_last_size_and_the_net_growth() {
        let mut history = History::default();
        for (secs, rpo_ms, bytes) in [(55, 1, 100), (60, 2, 150), (65, 900, 400), (70, 3, 80)] {
            history.record(secs * 1000, figures(rpo_ms, bytes));
        }
        let expected = Interval {
            from_ms: MINUTE,
            metadata_rpo_ms: Some(900),
            stored_bytes: Some(80),
            growth_bytes: Some(-20),
            ..Interval::default()
        };
        assert_eq!(history.intervals(Period::Hour, MINUTE)[1], expected);
    }

    #[test]
    fn unknown_figures_and_outages_are_never_zero() {
        let mut history = History::default();
        history.record(MINUTE - 1, Figures::default());
        history.record(MINUTE, figures(5, 100));
        let [unknown, known] = &history.intervals(Period::Hour, MINUTE)[..] else { panic!("{history:?}") };
        assert!(unknown.is_empty() && unknown.partial && !known.partial && known.growth_bytes.is_none());

        let mut restarted: History = serde_json::from_value(serde_json::json!(history)).unwrap();
        restarted.record(10 * MINUTE, figures(5, 900));
        let [_, before, after] = &restarted.intervals(Period::Hour, 10 * MINUTE)[..] else { panic!("{restarted:?}") };
        assert!(before.partial && after.partial);
        assert_eq!((before.stored_bytes, after.growth_bytes), (Some(100), None));
    }

    #[test]
    fn unknown_rpo_of_rows_is_not_that_of_the_metadata() {
        let mut history = History::default();
        history.record(MINUTE - 1, figures(5, 1));
        history.record(MINUTE, Figures { has_rows: true, ..figures(5, 1) });
        let last = history.intervals(Period::Hour, MINUTE).pop().unwrap();
        assert!(last.partial && last.rows_rpo_ms.is_none());
    }

    #[test]
    fn history_is_bounded_and_outlasts_a_wrong_clock() {
        let mut history = History::default();
        let now_ms = 800 * DAY;
        for at_ms in (0..=now_ms).step_by(DAY as usize / 24).chain([9000 * DAY, now_ms + DAY]) {
            history.record(at_ms, figures(1, 1));
        }
        assert!(Period::ALL.iter().all(|period| history.periods[period].len() == period.intervals().1));
        assert_eq!(history.intervals(Period::Year, now_ms + DAY).len(), Period::Year.intervals().1);
        assert_eq!(history.default_period(now_ms + DAY), Period::Month);
        assert_eq!(History::default().default_period(now_ms), Period::Hour);
    }
}
