//! Holds: points in time that retention keeps until they are released.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use eyrie_basics::{InvalidText, stored_as_text};
use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::ids::{Revision, TimelineId, UnixMillis};
use crate::{Error, ErrorKind};

/// Maximum length of a label in bytes.
const LABEL_BYTES_MAX: usize = 63;
/// Words that commands take for a point in time.
const RESERVED: [&str; 4] = ["latest", "live", "now", "before-drop"];

/// The name of a hold. It is stored inline, so that a [`PointInTime`](crate::PointInTime) can be copied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Label([u8; LABEL_BYTES_MAX]);

/// See [`RecordBody::Held`](crate::RecordBody::Held).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The hold's name.
    pub label: Label,
    pub timeline: TimelineId,
    pub revision: Revision,
    /// A restore replays the row log up to this time. Without it, up to the end of the revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<UnixMillis>,
}

/// See [`RecordBody::Released`](crate::RecordBody::Released).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Released {
    /// The name of the hold.
    pub label: Label,
}

/// A hold in the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The content of its record.
    pub held: Held,
    /// The time of that record.
    pub since_ms: UnixMillis,
    /// In a replica: it is the origin's, and ends with it.
    pub is_copied: bool,
}

/// What a running command holds, without a record in the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leased {
    /// One point in time.
    Point(TimelineId, Revision),
    /// All points in time.
    Everything,
}

impl Catalog {
    /// All holds, by label.
    pub fn holds(&self) -> impl Iterator<Item = &Hold> {
        self.holds.values()
    }

    /// The hold with this label.
    ///
    /// # Errors
    /// [`ErrorKind::NotRestorable`] if there is none.
    pub fn required_hold(&self, label: Label) -> Result<Held, Error> {
        self.holds.get(&label).map(|hold| hold.held).ok_or_else(|| {
            let labels: Vec<&str> = self.holds.keys().map(Label::as_str).collect();
            let known = if labels.is_empty() { "none".into() } else { labels.join(", ") };
            let what = format!("`{label}` is not a point in time, and no hold has this label (holds: {known})");
            Error::new(ErrorKind::NotRestorable, what).advise(
                "use the label of a hold, `latest`, a revision such as 4711, or a time such as 10:42:06, `15m ago` or \
                 2026-11-22T12:04:05Z",
            )
        })
    }

    /// Checks that a hold can be recorded. Returns `false` if it exists already.
    ///
    /// # Errors
    /// [`ErrorKind::Occupied`] if the label holds another point; [`ErrorKind::NotRestorable`] if this one is lost.
    pub fn check_hold(&self, new: Held) -> Result<bool, Error> {
        let Held { label, timeline, revision, .. } = new;
        match self.holds.get(&label).map(|hold| hold.held) {
            Some(known) if (known.timeline, known.revision) == (timeline, revision) => return Ok(false),
            Some(Held { timeline, revision, .. }) => {
                let what = format!("the label {label} already holds revision {revision} of timeline {timeline}");
                return Err(Error::new(ErrorKind::Occupied, what).advise("choose another label, or release that hold"));
            }
            None => {}
        }

        let verdict = self.verdict(self.required_timeline(timeline)?, revision);
        match verdict.lost {
            None => Ok(true),
            Some(_) => Err(Error::new(ErrorKind::NotRestorable, format!("revision {revision} {verdict}"))),
        }
    }

    /// The catalog with further holds, for what running commands read. Only for plans.
    pub fn with_readers(&self, leases: &[Leased]) -> Cow<'_, Self> {
        let mut catalog = Cow::Borrowed(self);
        for (number, &leased) in leases.iter().enumerate() {
            let Leased::Point(timeline, revision) = leased else {
                catalog.to_mut().is_all_held = true;
                continue;
            };

            // no user's label has a space
            let label = Label::of_bytes(format!("reader {number}").as_bytes());
            catalog.to_mut().add_hold(Held { label, timeline, revision, until_ms: None }, self.head_at_ms);
        }
        catalog
    }

    /// Whether a running command reads a point. A replica knows of that only by a hold of its own.
    pub(crate) fn has_readers(&self) -> bool {
        let is_replica = self.replica().is_some();
        let is_of_reader = |hold: &Hold| hold.held.label.as_str().contains(' ') || is_replica && !hold.is_copied;
        self.is_all_held || self.holds.values().any(is_of_reader)
    }

    pub(crate) fn add_hold(&mut self, held: Held, since_ms: UnixMillis) {
        self.holds.insert(held.label, Hold { held, since_ms, is_copied: false });
    }
}

impl Label {
    /// The text.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default().trim_end_matches('\0')
    }

    fn of_bytes(text: &[u8]) -> Self {
        Self(std::array::from_fn(|at| text.get(at).copied().unwrap_or(0)))
    }
}

impl FromStr for Label {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let invalid = |why| Error::from(InvalidText::new("a label", text, why));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let has_letter_first = text.starts_with(|first: char| first.is_ascii_alphabetic());
        if !has_letter_first || text.len() > LABEL_BYTES_MAX || !text.bytes().all(is_allowed) {
            return Err(invalid("it must begin with a letter, and have at most 63 letters, digits and -_."));
        }

        let is_revision = text.strip_prefix("revision").is_some_and(|rest| rest.bytes().all(|b| b.is_ascii_digit()));
        if is_revision || RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text)) {
            return Err(invalid("this word is reserved for a point in time"));
        }
        Ok(Self::of_bytes(text.as_bytes()))
    }
}

stored_as_text!(Label);

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}
