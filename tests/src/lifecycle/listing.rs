//! What `eyrie backup list` says about each revision.

use std::fmt;

use anyhow::{Context, Result};
use serde_json::Value;

/// A point in time. Later ones are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Point {
    pub(super) timeline: i64,
    pub(super) revision: i64,
}

/// What `list` says of a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    Complete,
    /// Objects are still being copied.
    Pending,
    /// Named objects are missing.
    ObjectsMissing,
    /// Objects are damaged, or it is not known which ones are needed.
    Doubtful,
    Expired,
    Lost,
}

/// Revisions of one timeline with the same claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) first: Point,
    pub(super) last: Point,
    pub(super) claim: Claim,
    cause: String,
}

/// The output of `list`; empty without an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Listing {
    /// In the order of time.
    pub(super) ranges: Vec<Range>,
    pub(super) timeline: i64,
    pub(super) is_encrypted: bool,
    /// The public keys that the output names anywhere.
    pub(super) recipients: Vec<String>,
    /// Whether the output says anywhere that a key is needed which it cannot name.
    pub(super) has_unknown_recipients: bool,
}

impl Listing {
    pub(super) fn parse(json: &str) -> Result<Self> {
        let output: Value = serde_json::from_str(json)?;
        let mut listing = Self::default();
        for timeline in output["timelines"].as_array().context("`timelines`")? {
            listing.timeline = timeline["timeline"].as_i64().context("`timeline`")?;
            for stretch in timeline["stretches"].as_array().context("`stretches`")? {
                listing.ranges.push(Range::parse(listing.timeline, stretch)?);
            }
        }

        listing.is_encrypted = output["sealed_to"].as_array().is_some_and(|keys| !keys.is_empty());
        listing.recipients = json.split('"').filter(|word| word.starts_with("age1")).map(str::to_owned).collect();
        listing.has_unknown_recipients = output.to_string().contains(r#""has_unknown_recipients":true"#);
        Ok(listing)
    }

    /// The newest point of the current timeline that has metadata.
    pub(super) fn newest(&self) -> Option<(Point, Claim)> {
        let has_metadata = |range: &&Range| !matches!(range.claim, Claim::Lost | Claim::Expired);
        let range = self.ranges.iter().rfind(has_metadata).filter(|range| range.last.timeline == self.timeline)?;
        Some((range.last, range.claim))
    }

    /// The newest point of the current timeline, if it is called complete.
    pub(super) fn newest_if_complete(&self) -> Option<Point> {
        self.newest().filter(|(_, claim)| *claim == Claim::Complete).map(|(point, _)| point)
    }

    /// The newest point of any timeline that is called complete.
    pub(super) fn newest_complete(&self) -> Option<Point> {
        self.ranges_with(Claim::Complete).last().map(|range| range.last)
    }

    pub(super) fn ranges_with(&self, claim: Claim) -> impl Iterator<Item = &Range> {
        self.ranges.iter().filter(move |range| range.claim == claim)
    }

    /// Every point with this claim, which must be one of points with metadata.
    pub(super) fn points_with(&self, claim: Claim) -> Vec<Point> {
        let points = |range: &Range| {
            let timeline = range.first.timeline;
            (range.first.revision..=range.last.revision).map(move |revision| Point { timeline, revision })
        };
        self.ranges_with(claim).flat_map(points).collect()
    }

    pub(super) fn claim_at(&self, point: Point) -> Option<Claim> {
        self.range_at(point).map(|range| range.claim)
    }

    /// Whether the object is named as a reason why the point is not complete.
    pub(super) fn names_object(&self, point: Point, name: &str) -> bool {
        self.range_at(point).is_some_and(|range| range.cause.contains(&format!("\"{name}\"")))
    }

    /// Whether the archive has every change of the source since this point.
    pub(super) fn is_continuous_since(&self, point: Point) -> bool {
        let is_gap = |range: &Range| range.first > point && matches!(range.claim, Claim::Lost | Claim::Expired);
        point.timeline == self.timeline && !self.ranges.iter().any(is_gap)
    }

    fn range_at(&self, point: Point) -> Option<&Range> {
        self.ranges.iter().find(|range| (range.first..=range.last).contains(&point))
    }
}

impl Range {
    fn parse(timeline: i64, stretch: &Value) -> Result<Self> {
        let point = |revision: i64| Point { timeline, revision };
        if let Some(gap) = stretch.get("break") {
            let first = point(gap["from"].as_i64().context("`from`")?);
            let last = point(gap["to"].as_i64().unwrap_or(i64::MAX));
            let claim = if gap["cause"]["kind"] == "expired" { Claim::Expired } else { Claim::Lost };
            return Ok(Self { first, last, claim, cause: gap["cause"].to_string() });
        }

        let span = &stretch["span"];
        let lacks = &span["lacks"];
        let claim = match lacks["kind"].as_str() {
            None => Claim::Complete,
            Some("not_mirrored_yet") => Claim::Pending,
            Some("hole") if lacks["objects"][0].is_string() && lacks["is_uncertain"] != true => Claim::ObjectsMissing,
            Some(_) => Claim::Doubtful,
        };
        let first = point(span["from"]["revision"].as_i64().context("`from`")?);
        let last = point(span["to"]["revision"].as_i64().context("`to`")?);
        Ok(Self { first, last, claim, cause: if lacks.is_null() { String::new() } else { lacks.to_string() } })
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} of timeline {}", self.revision, self.timeline)
    }
}

impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`list` says, with timeline {} as the current one:", self.timeline)?;
        for Range { first, last, claim, cause } in &self.ranges {
            write!(f, "\n  timeline {}, {} to {}: {claim:?} {cause}", first.timeline, first.revision, last.revision)?;
        }
        Ok(())
    }
}
