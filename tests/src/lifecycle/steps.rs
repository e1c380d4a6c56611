//! The steps of a history, their text form, and the generator.
//!
//! Every list of steps is a valid history: a step chooses its target among those that exist, and does nothing if there
//! is none. So any step can be left out when a history is shrunk.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result};

use crate::load::Rng;

/// What a step does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    CreateCollection,
    DropCollection,
    Insert,
    Flush,
    FlushMany,
    DeleteRows,
    CompactSegments,
    CollectGarbage,
    FlushWithoutObject,
    FlushShortObject,
    LoseObject,
    ShortenObject,
    RewriteObject,
    ReturnObjects,
    CompactEtcd,
    SourceOutage,
    EmptySource,
    SaveSource,
    SetSourceBack,
    Restore,
    AddUser,
    Take,
    KillTake,
    StartTail,
    StartAgent,
    Stop,
    Kill,
    Pause,
    Resume,
    ChangeRecipients,
    ChangeClock,
    DamageObject,
    DamageIndex,
    DamageMetadata,
    DamageRecord,
    DamageLoneReplica,
    AddForeignFile,
    Verify,
    Repair,
    Expire,
    RestoreLatest,
    Drill,
    OutliveRetention,
    SaveArchive,
    RollBackArchive,
    RebuildCatalog,
    ChangeMachine,
    WriteRows,
    SaveCheckpoint,
    DamageRows,
    PromoteReplica,
    CompleteSetup,
    ToggleReceiver,
    TogglePassword,
    FailJob,
    /// From here on, the configuration has the address of a Milvus.
    UseMilvus,
    /// Wherever it stands, the history has a queue from its beginning.
    UseQueue,
    /// Wherever it stands, the archive is in MinIO.
    UseS3,
}

/// Steps that a history has either often or not at all. With all faults in every history, one would hide the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Theme {
    Always,
    Objects,
    Source,
    Restores,
    Writers,
    Keys,
    Users,
    Clock,
    Damage,
    Retention,
    LargePacks,
    Losses,
    Machines,
    Queue,
    S3,
    Alarms,
    Login,
}

/// Each action with its name, theme and weight.
const ACTIONS: [(Action, &str, Theme, u64); 58] = [
    (Action::CreateCollection, "create-collection", Theme::Always, 2),
    (Action::DropCollection, "drop-collection", Theme::Always, 1),
    (Action::Insert, "insert", Theme::Always, 8),
    (Action::Flush, "flush", Theme::Always, 9),
    (Action::DeleteRows, "delete-rows", Theme::Always, 2),
    (Action::CompactSegments, "compact-segments", Theme::Always, 4),
    (Action::CollectGarbage, "collect-garbage", Theme::Always, 4),
    (Action::CompactEtcd, "compact-etcd", Theme::Always, 4),
    (Action::Take, "take", Theme::Always, 13),
    (Action::Verify, "verify", Theme::Always, 2),
    (Action::Expire, "expire", Theme::Always, 1),
    (Action::RestoreLatest, "restore-latest", Theme::Always, 2),
    (Action::Drill, "drill", Theme::Always, 1),
    (Action::FlushWithoutObject, "flush-without-object", Theme::Objects, 4),
    (Action::FlushShortObject, "flush-short-object", Theme::Objects, 2),
    (Action::LoseObject, "lose-object", Theme::Objects, 2),
    (Action::ShortenObject, "shorten-object", Theme::Objects, 2),
    (Action::RewriteObject, "rewrite-object", Theme::Objects, 1),
    (Action::ReturnObjects, "return-objects", Theme::Objects, 7),
    (Action::SourceOutage, "source-outage", Theme::Source, 1),
    (Action::EmptySource, "empty-source", Theme::Source, 2),
    (Action::SaveSource, "save-source", Theme::Source, 3),
    (Action::SetSourceBack, "set-source-back", Theme::Source, 3),
    (Action::Restore, "restore", Theme::Restores, 6),
    (Action::KillTake, "kill-take", Theme::Writers, 2),
    (Action::StartTail, "start-tail", Theme::Writers, 5),
    (Action::StartAgent, "start-agent", Theme::Writers, 7),
    (Action::Stop, "stop", Theme::Writers, 2),
    (Action::Kill, "kill", Theme::Writers, 3),
    (Action::Pause, "pause", Theme::Writers, 5),
    (Action::Resume, "resume", Theme::Writers, 9),
    (Action::ChangeRecipients, "change-recipients", Theme::Keys, 4),
    (Action::AddUser, "add-user", Theme::Users, 2),
    (Action::ChangeClock, "change-clock", Theme::Clock, 6),
    (Action::DamageObject, "damage-object", Theme::Damage, 2),
    (Action::DamageIndex, "damage-index", Theme::Damage, 1),
    (Action::DamageMetadata, "damage-metadata", Theme::Damage, 1),
    (Action::DamageRecord, "damage-record", Theme::Damage, 1),
    (Action::Repair, "repair", Theme::Damage, 6),
    (Action::DamageLoneReplica, "damage-lone-replica", Theme::Damage, 2),
    (Action::AddForeignFile, "add-foreign-file", Theme::Retention, 3),
    (Action::FlushMany, "flush-many", Theme::LargePacks, 3),
    (Action::OutliveRetention, "outlive-retention", Theme::Retention, 2),
    (Action::SaveArchive, "save-archive", Theme::Losses, 5),
    (Action::RollBackArchive, "roll-back-archive", Theme::Losses, 5),
    (Action::RebuildCatalog, "rebuild-catalog", Theme::Losses, 2),
    (Action::ChangeMachine, "change-machine", Theme::Machines, 6),
    (Action::WriteRows, "write-rows", Theme::Queue, 16),
    (Action::SaveCheckpoint, "save-checkpoint", Theme::Queue, 4),
    (Action::DamageRows, "damage-rows", Theme::Queue, 2),
    (Action::PromoteReplica, "promote-replica", Theme::Losses, 3),
    (Action::CompleteSetup, "complete-setup", Theme::Always, 4),
    (Action::ToggleReceiver, "toggle-receiver", Theme::Alarms, 5),
    (Action::FailJob, "fail-job", Theme::Alarms, 5),
    (Action::TogglePassword, "toggle-password", Theme::Login, 5),
    (Action::UseMilvus, "use-milvus", Theme::Login, 0),
    (Action::UseQueue, "use-queue", Theme::Queue, 0),
    (Action::UseS3, "use-s3", Theme::S3, 0),
];

/// Further weights of actions that every history has.
const EMPHASES: [(Action, Theme, u64); 4] = [
    (Action::Verify, Theme::Retention, 5),
    (Action::Expire, Theme::Retention, 7),
    (Action::Verify, Theme::Damage, 2),
    (Action::StartAgent, Theme::Alarms, 8),
];

/// Each theme, with the percentage of histories that have it.
const THEMES: [(Theme, u64); 16] = [
    (Theme::Objects, 50),
    (Theme::Source, 40),
    (Theme::Restores, 50),
    (Theme::Writers, 60),
    (Theme::Keys, 30),
    (Theme::Users, 20),
    (Theme::Clock, 30),
    (Theme::Damage, 40),
    (Theme::Retention, 50),
    (Theme::LargePacks, 20),
    (Theme::Losses, 30),
    (Theme::Machines, 30),
    (Theme::Queue, 30),
    (Theme::S3, 20),
    (Theme::Alarms, 30),
    (Theme::Login, 20),
];

/// One step. Its text form is `NAME:CHOICE`, with a `+` at the end if it is hurried.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) action: Action,
    /// Selects the target and the variant.
    pub(super) choice: usize,
    /// The next step follows without waiting for a running backup. Only for writes of Milvus.
    pub(super) is_hurried: bool,
}

/// What the generator remembers, to avoid steps that would do nothing.
#[derive(Default)]
struct Situation {
    has_archive: bool,
    has_saved_source: bool,
    has_saved_archive: bool,
    is_running: bool,
    is_paused: bool,
}

/// The history of a seed, with these themes or with random ones. A shorter history is the beginning of a longer one.
pub(super) fn generate(seed: u64, len: usize, themes: Option<&[Theme]>) -> Vec<Step> {
    // the generator ignores the lowest bit of its state
    let mut rng = Rng::new(seed.wrapping_mul(2).wrapping_add(1));
    let drawn = THEMES.iter().filter(|(_, percent)| rng.below(100) < *percent);
    let drawn: Vec<Theme> = drawn.map(|(theme, _)| *theme).collect();
    let themes = themes.unwrap_or(&drawn);

    let weights = ACTIONS.iter().map(|(action, _, theme, weight)| (*action, *theme, *weight)).chain(EMPHASES);
    let lots: Vec<Action> = weights
        .filter(|(_, theme, _)| *theme == Theme::Always || themes.contains(theme))
        .flat_map(|(action, _, weight)| std::iter::repeat_n(action, weight as usize))
        .collect();

    let mut situation = Situation::default();
    let settings = [(Theme::Queue, Action::UseQueue), (Theme::S3, Action::UseS3), (Theme::Login, Action::UseMilvus)];
    let settings = settings.into_iter().filter(|(theme, _)| themes.contains(theme));
    let mut steps: Vec<Step> = settings.map(|(_, action)| Step { action, choice: 0, is_hurried: false }).collect();
    while steps.len() < len {
        let action = lots[rng.below(lots.len() as u64) as usize];
        // `take` replaces a running backup, which should last for some steps
        let is_too_early = action == Action::Take && situation.is_running && rng.below(3) > 0;
        if is_too_early || !situation.allows(action) {
            continue;
        }
        situation.apply(action);
        let is_hurried = action.is_write_of_milvus() && rng.below(3) == 0;
        steps.push(Step { action, choice: rng.below(120) as usize, is_hurried });
    }
    steps
}

/// Reads steps that are separated by spaces.
pub(super) fn parse(text: &str) -> Result<Vec<Step>> {
    text.split_whitespace().map(str::parse).collect()
}

/// The text that [`parse`] reads.
pub(super) fn format(steps: &[Step]) -> String {
    steps.iter().map(Step::to_string).collect::<Vec<_>>().join(" ")
}

impl Action {
    /// Whether it runs a command that may change the archive.
    pub(super) fn is_command(self) -> bool {
        use Action::*;
        matches!(self, Take | KillTake | StartTail | StartAgent | ChangeRecipients | Verify | Repair | Expire | Drill)
            || matches!(self, CompleteSetup | FailJob)
    }

    fn is_write_of_milvus(self) -> bool {
        use Action::*;
        matches!(
            self,
            CreateCollection | Insert | Flush | DeleteRows | CompactSegments | FlushWithoutObject | WriteRows
        )
    }
}

impl Situation {
    fn allows(&self, action: Action) -> bool {
        use Action::*;
        match action {
            Stop | Kill | SourceOutage | FailJob => self.is_running,
            Pause => self.is_running && !self.is_paused,
            Resume => self.is_paused,
            SetSourceBack => self.has_saved_source,
            Restore | Verify | Repair | Expire | RestoreLatest | Drill => self.has_archive,
            DamageObject | DamageIndex | DamageMetadata | DamageRecord | EmptySource => self.has_archive,
            DamageLoneReplica | AddForeignFile | DamageRows | SaveArchive | RebuildCatalog => self.has_archive,
            PromoteReplica | CompleteSetup => self.has_archive,
            RollBackArchive => self.has_saved_archive,
            _ => true,
        }
    }

    fn apply(&mut self, action: Action) {
        use Action::*;
        self.has_archive |= matches!(action, Take | StartTail | StartAgent);
        self.has_saved_source |= action == SaveSource;
        match action {
            StartTail | StartAgent => self.is_running = true,
            Take | KillTake | Stop | Kill | ChangeRecipients | OutliveRetention | RebuildCatalog => {
                self.is_running = false
            }
            SaveArchive => self.has_saved_archive = true,
            RollBackArchive => self.has_saved_archive = false,
            Pause => {
                self.is_running = false;
                self.is_paused = true;
            }
            Resume => self.is_paused = false,
            _ => {}
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, name, ..) = ACTIONS.iter().find(|(action, ..)| *action == self.action).ok_or(fmt::Error)?;
        write!(f, "{name}:{}{}", self.choice, if self.is_hurried { "+" } else { "" })
    }
}

impl FromStr for Step {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let plain = text.trim_end_matches('+');
        let (name, choice) = plain.split_once(':').unwrap_or((plain, "0"));
        let known = ACTIONS.iter().find(|(_, known, ..)| *known == name);
        let (action, ..) = known.with_context(|| format!("there is no step `{name}`"))?;
        Ok(Self { action: *action, choice: choice.parse()?, is_hurried: text.ends_with('+') })
    }
}

impl FromStr for Theme {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut themes = THEMES.iter().map(|(theme, _)| *theme);
        themes
            .find(|theme| format!("{theme:?}").eq_ignore_ascii_case(text))
            .with_context(|| format!("there is no theme `{text}`"))
    }
}

/// The element that a choice selects; `None` if there is none.
pub(super) fn choose<T>(items: impl IntoIterator<Item = T>, choice: usize) -> Option<T> {
    let mut items: Vec<T> = items.into_iter().collect();
    (!items.is_empty()).then(|| items.swap_remove(choice % items.len()))
}
