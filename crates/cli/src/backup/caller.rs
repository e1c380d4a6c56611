//! What each command adds to its configuration: the flags for advice, when it writes leases, and its patience.

use std::ffi::OsString;

use eyrie_archive::config::Caller;
use eyrie_archive::leases::Leasing;
use eyrie_archive::typed_time::parse_start;
use eyrie_text::ArchiveFlags;

use super::Command;
use super::settings::Settings;

impl Command {
    /// `args` are the words from which it was parsed.
    pub(super) fn describe_caller(&self, args: &[OsString]) -> Caller {
        let flags = match self {
            // these have other flags, or run where the user does not type
            Self::Init(_) | Self::Recover(_) | Self::RecoverWorker(_) => ArchiveFlags::default(),
            _ => find_typed_flags(args),
        };
        Caller { flags, leasing: self.choose_leasing(), is_patient: self.copies_much() }
    }

    /// The flags from which it makes its configuration.
    pub(super) fn settings_mut(&mut self) -> Option<&mut Settings> {
        Some(match self {
            Self::Init(_) | Self::Keygen(_) => return None,
            Self::Take(take) => &mut take.writing.settings,
            Self::Tail(writing) => &mut writing.settings,
            Self::Keys(keys) => keys.settings_mut(),
            Self::Ls(command) => &mut command.point.settings,
            Self::Get(command) => &mut command.point.settings,
            Self::Hold(command) => &mut command.point.settings,
            Self::Status(command) => &mut command.settings,
            Self::List(command) => &mut command.settings,
            Self::Check(command) => &mut command.settings,
            Self::Acknowledge(command) => &mut command.settings,
            Self::Show(command) => &mut command.settings,
            Self::History(command) => &mut command.settings,
            Self::Diff(command) => &mut command.settings,
            Self::Open(command) => &mut command.settings,
            Self::Verify(command) => &mut command.settings,
            Self::Heal(command) => &mut command.settings,
            Self::Usage(command) => &mut command.settings,
            Self::Copy(command) => &mut command.settings,
            Self::Expire(command) => &mut command.settings,
            Self::Release(command) => &mut command.settings,
            Self::Forget(command) => &mut command.settings,
            Self::Restore(command) => &mut command.settings,
            Self::Undo(command) => &mut command.settings,
            Self::Recover(command) => &mut command.settings,
            Self::RecoverWorker(command) => &mut command.settings,
            Self::Export(command) => &mut command.settings,
            Self::Drill(command) => &mut command.settings,
            Self::Migrate(command) => &mut command.settings,
            Self::Rebuild(command) => &mut command.settings,
        })
    }

    /// A dry run writes nothing, and a worker has the lease of its recovery.
    fn choose_leasing(&self) -> Leasing {
        match self {
            Self::Export(export) if export.dry_run => Leasing::OnlyForExecutions,
            Self::Heal(heal) if heal.dry_run => Leasing::OnlyForExecutions,
            Self::Recover(recover) if recover.dry_run => Leasing::OnlyForExecutions,
            Self::Restore(restore) if restore.dry_run => Leasing::OnlyForExecutions,
            Self::Undo(undo) if undo.dry_run => Leasing::OnlyForExecutions,
            Self::RecoverWorker(_) => Leasing::OnlyForExecutions,
            Self::Check(_)
            | Self::Diff(_)
            | Self::Heal(_)
            | Self::History(_)
            | Self::Init(_)
            | Self::List(_)
            | Self::Open(_)
            | Self::Recover(_)
            | Self::Show(_)
            | Self::Status(_) => Leasing::LateForViews,
            _ => Leasing::Strict,
        }
    }

    /// Whether the command waits for a store that throttles. `tail` starts again by itself, and all others report the store.
    fn copies_much(&self) -> bool {
        matches!(
            self,
            Self::Take(_)
                | Self::Restore(_)
                | Self::Recover(_)
                | Self::RecoverWorker(_)
                | Self::Heal(_)
                | Self::Open(_)
                | Self::Copy(_)
                | Self::Export(_)
                | Self::Drill(_)
                | Self::Verify(_)
                | Self::Rebuild(_)
        )
    }
}

/// The time of `--as-of` becomes absolute, so that a proposed command reads the same state whenever it is run.
pub(super) fn find_typed_flags(args: &[OsString]) -> ArchiveFlags {
    let absolute = |time: &str| parse_start(time).map_or_else(|_| time.to_owned(), |at| at.to_string());
    let mut words: Vec<String> = Vec::new();
    for word in args.iter().map(|word| word.to_string_lossy()) {
        let follows_flag = words.last().is_some_and(|last| last == "--as-of");
        words.push(match word.strip_prefix("--as-of=") {
            Some(time) => format!("--as-of={}", absolute(time)),
            None if follows_flag => absolute(&word),
            None => word.to_string(),
        });
    }
    ArchiveFlags::from_words(&words)
}
