//! Gives the commands that messages propose to the real parser.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Parser;
use clap::error::ErrorKind::{DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, MissingRequiredArgument};
use eyrie_archive::RequestedPoint;
use eyrie_archive::findings::{ArchivedShare, FollowUp, PartialRestore, PartitionSwap, Remedy};
use eyrie_catalog::{MissingData, PointInTime, Revision, TimelineId, UnixMillis};
use eyrie_restore::render::{Finding, Operation, Renderer};
use eyrie_text::{ArchiveFlags, Explain, MAIN_COMMANDS, ProposedCommand, advice, command, command_name};

use super::Arguments;
use super::caller::find_typed_flags;

const PROGRAM: &str = "eyrie backup ";
const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
/// The crates whose messages must not spell a command.
const BACKUP_CRATES: [&str; 6] =
    ["backup", "common/object-storage", "milvus/queues", "milvus/client", "milvus/logical", "cli"];
/// The commands that a message proposes without their required arguments, which only the user knows.
const WITHOUT_ARGUMENTS: [&str; 1] = ["keys rotate"];

/// An operation, and the words that a user has typed after its verb.
type Typed = (Operation, &'static str);

const WHOLE: Typed = (Operation::Restore, "--config e.yaml --data-dir NEW");
const RECOVER: Typed = (Operation::Recover, "--config e.yaml");
const DRILL: Typed = (Operation::Drill, "--config e.yaml");
const OPEN: Typed = (Operation::Open, "--config e.yaml");
const COLLECTION: Typed = (Operation::Restore, "--config e.yaml --collection birds");
const EXPORT: Typed = (Operation::Export, "--config e.yaml --collection birds --to out --name copy");
const UNDO: Typed = (Operation::Undo, "--config e.yaml --collection birds --from 10:42:07 --to 10:42:09");

#[test]
fn each_command_in_the_source_is_accepted() {
    let configured = ArchiveFlags::from_words(&["list", "--config", "e.yaml"].map(str::to_owned));
    let mut count = 0;
    for (file, code) in read_sources() {
        for name in ["command!(", "command_name!("] {
            for rest in code.split(name).skip(1) {
                let Some((words, after)) = rest.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'))
                else {
                    continue;
                };
                let after = after.trim_start_matches(|c: char| c == ')' || c.is_whitespace());
                let is_name = name != "command!(";
                let has_long_name = ![
                    command_name!("init"),
                    command_name!("status"),
                    command_name!("restore"),
                    command_name!("recover"),
                ]
                .contains(&format!("eyrie {words}").as_str())
                    && MAIN_COMMANDS.iter().any(|main| words.starts_with(main));
                assert!(!(is_name && has_long_name), "{}: {words} gets the word `backup`", file.display());
                let is_continued = after.starts_with(".and(") || after.starts_with(".on(");
                let is_part = is_name || is_continued || WITHOUT_ARGUMENTS.contains(&words);

                let command = ProposedCommand::new(fill(words).leak(), Vec::new());
                parse(&command.on(ArchiveFlags::NONE), is_part, &file.display().to_string());
                if !is_name {
                    parse(&command.on(&configured), is_part, &file.display().to_string());
                }
                count += 1;
            }
        }
    }
    assert!(count >= 100, "only {count} commands were found");
}

#[test]
fn the_commands_of_each_remedy_are_accepted() {
    for remedy in list_remedies() {
        for typed in find_producers(&remedy) {
            let text = remedy.describe(&renderer(*typed));
            assert!(!text.is_empty(), "{remedy:?}");
            for (start, _) in find_commands(&text) {
                parse(text[start..].split('`').next().unwrap(), false, &format!("{remedy:?}"));
            }
        }
    }
}

#[test]
fn each_follow_up_is_accepted() {
    let point = point();
    for is_set in [false, true] {
        for follow_up in [
            FollowUp::RestoreMetadata { point, is_partial: is_set },
            FollowUp::RestoreObjects { point, is_partial: is_set, has_bucket: is_set },
            FollowUp::CheckBucket { point, has_bucket: is_set },
            FollowUp::FinishShards,
            FollowUp::KeepQueue(point),
        ] {
            // A new variant also belongs into the list above.
            let producers: &[Typed] = match follow_up {
                FollowUp::RestoreMetadata { .. } | FollowUp::FinishShards => &[WHOLE],
                FollowUp::RestoreObjects { .. } | FollowUp::CheckBucket { .. } | FollowUp::KeepQueue(_) => {
                    &[WHOLE, RECOVER]
                }
            };
            for typed in producers {
                parse(&renderer(*typed).write_command(follow_up), false, &format!("{follow_up:?}"));
            }
        }
    }
}

#[test]
fn a_relative_time_of_the_archive_is_repeated_as_an_absolute_one() {
    for typed in [&["list", "--as-of", "3h ago"][..], &["list", "--as-of=3h ago"]] {
        let flags = find_typed_flags(&typed.iter().map(OsString::from).collect::<Vec<_>>());
        let line = command!("show").on(&flags);
        assert!(line.starts_with("eyrie backup show --as-of ") && !line.contains("ago"), "{line}");
        parse(&line, false, "--as-of");
    }
}

#[test]
fn an_error_has_the_flags_of_its_reader_and_is_stored_without_any() {
    let error = eyrie_archive::Error::new(eyrie_archive::ErrorKind::Damaged, "cut");
    for archive in ["near", "far"] {
        let flags = find_typed_flags(&["list", "--archive", archive].map(OsString::from));
        assert!(error.explain(&flags).ends_with(&format!("`eyrie backup verify --archive {archive}`.")));
    }
    assert!(error.to_string().ends_with("`eyrie backup verify`."), "{error}");
}

#[test]
fn no_message_spells_a_command() {
    for (file, code) in read_sources() {
        let is_of_backup = BACKUP_CRATES.iter().any(|name| file.starts_with(name));
        if !is_of_backup || file.ends_with("relay/plan.rs") {
            continue;
        }
        for (start, _) in code.match_indices(PROGRAM) {
            let before = code[..start].rsplit_once('"').map_or("", |(before, _)| before);
            let is_help =
                ["help = ", "usage = ", "HELP: &str = ", "HEADER: &str = "].iter().any(|name| before.ends_with(name));
            assert!(is_help, "{} spells {}", file.display(), code[start..].lines().next().unwrap());
        }
    }
}

/// The beginnings of the commands in a text, in their long and their short form.
fn find_commands(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices("eyrie ").filter(|(start, program)| {
        let rest = &text[start + program.len()..];
        rest.starts_with("backup ") || MAIN_COMMANDS.iter().any(|main| rest.starts_with(main))
    })
}

/// Panics if the parser rejects the line. A part of a command may lack required arguments, and the
/// value of its last flag.
fn parse(line: &str, is_part: bool, origin: &str) {
    let after_program = line.strip_prefix(PROGRAM).or_else(|| line.strip_prefix("eyrie ")).unwrap();
    let words = ["eyrie"].into_iter().chain(after_program.split(' ')).map(|word| word.trim_matches('\''));
    if let Err(error) = Arguments::try_parse_from(words) {
        let kinds = [DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, MissingRequiredArgument];
        let ends_with_flag = line.rsplit(' ').next().is_some_and(|word| word.starts_with("--"));
        let lacks_value = ends_with_flag && error.kind() == clap::error::ErrorKind::InvalidValue;
        assert!(is_part && (lacks_value || kinds.contains(&error.kind())), "{origin}: {line}: {error}");
    }
}

/// Replaces each placeholder by a value that fits the word before it.
fn fill(template: &str) -> String {
    let mut words: Vec<&str> = Vec::new();
    for word in template.split_whitespace() {
        let is_placeholder = word == "{}" || word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        words.push(match words.last().copied().unwrap_or_default() {
            _ if !is_placeholder => word,
            "--at" | "--timeline" | "--finish-shards" => "7",
            "--from" | "--to" => "10:42:07",
            "--shard" => "1/2",
            "--kubernetes" => "milvus/my-release",
            "--sample" => "5%",
            "--risk" => "shared-place",
            "add" | "remove" | "--recipient" => RECIPIENT,
            _ => "name",
        });
    }
    words.join(" ")
}

/// The product's code without comments, tests and line breaks in strings, with paths from the folder of all crates.
fn read_sources() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let list =
        |folder: &Path| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>();
    let groups = ["store", "backup", "milvus", "common"].map(|group| list(&root.join(group)));
    let crates = groups.into_iter().flatten().chain([root.join("cli")]);
    let mut pending: Vec<PathBuf> = crates.map(|folder| folder.join("src")).collect();

    let mut sources = Vec::new();
    while let Some(path) = pending.pop() {
        let name = path.strip_prefix(root).unwrap().to_owned();
        if path.is_dir() {
            pending.extend(list(&path));
        } else if path.extension().is_some_and(|ending| ending == "rs") && !name.to_string_lossy().contains("tests") {
            let text = std::fs::read_to_string(&path).unwrap();
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            let lines: Vec<&str> = product.lines().map(str::trim).filter(|line| !line.starts_with("//")).collect();
            sources.push((name, lines.join("\n").replace("\\\n", "")));
        }
    }
    sources
}

fn renderer((operation, words): Typed) -> Renderer {
    Renderer::new(operation, words.split(' ').map(str::to_owned))
}

fn point() -> RequestedPoint {
    RequestedPoint::named(PointInTime::Revision(Revision(7)), Some(TimelineId(1)))
}

/// The commands that can end with a remedy. A new variant also belongs into [`list_remedies`].
fn find_producers(remedy: &Remedy) -> &'static [Typed] {
    use Remedy::*;
    match remedy {
        Step(_) | Worded(_) | Verify | RepairIndex | RepairData | TakeSnapshot | ChooseListedPoint => {
            &[WHOLE, RECOVER, DRILL, OPEN, COLLECTION, EXPORT, UNDO]
        }
        RecordIndexDamage
        | ChooseSideOfLoss { .. }
        | ChooseRevision { .. }
        | AvoidMissingObjects { .. }
        | RecordMetadataDamage
        | SkipDamagedObjects(_)
        | SkipLostObjects(_)
        | SkipUnknownObjects(_)
        | UseUnverifiedObjects(_)
        | SkipDamagedRows
        | RestoreVerbatim
        | UseExistingBucket
        | EmptyQueue { .. } => &[WHOLE, RECOVER, DRILL, OPEN],
        RestoreAroundGap { .. } => &[WHOLE, RECOVER, OPEN],
        RestoreObjectsToo { .. } | FreeQueue { .. } | RebuildQueue => &[WHOLE, RECOVER],
        FixPoint(_) | ReplaceQueue { .. } => &[WHOLE],
        SeeDrops | SeeHistory { .. } | AddIdentity | RecordBinlogDamage | SkipMissingBinlogs(_) | SkipDamagedWrites => {
            &[COLLECTION, EXPORT]
        }
        RestoreBeside(_) | RenameOrReplace(_) | PlacePartition { .. } => &[COLLECTION],
        RestoreCopy { .. } | AllowNewKeys { .. } | RepeatUndo(_) => &[UNDO],
    }
}

fn list_remedies() -> Vec<Remedy> {
    use Remedy::*;
    let point = point();
    let name = || "birds_copy".to_owned();
    let partial = PartialRestore { point, revision: Revision(7), is_bucket_used: true };
    let queue = "kafka://broker:9092".parse().unwrap();
    vec![
        Step("wait".into()),
        Step(advice!("run `{}`", command!("list"))),
        Verify,
        RepairIndex,
        RepairData,
        TakeSnapshot,
        ChooseListedPoint,
        RestoreAroundGap { is_bucket_used: true },
        RecordIndexDamage,
        ChooseSideOfLoss { before: point, is_partial: true, may_restore_collections: true },
        ChooseRevision { complete: Revision(7), point },
        AvoidMissingObjects { may_use_bucket: true, partial, complete: Some(point), instances: Vec::new() },
        FixPoint(point),
        RecordMetadataDamage,
        SkipDamagedObjects(point),
        SkipLostObjects(partial),
        SkipUnknownObjects(partial),
        UseUnverifiedObjects(partial),
        SkipDamagedRows,
        RestoreVerbatim,
        UseExistingBucket,
        RestoreObjectsToo { point, archived: ArchivedShare::Part, setting: None },
        EmptyQueue { advice: "start the broker".into() },
        FreeQueue { queue, topics: vec!["dml_0".into()], may_keep: true, has_later_writes: true },
        RebuildQueue,
        ReplaceQueue { is_broker: false },
        ReplaceQueue { is_broker: true },
        SeeDrops,
        SeeHistory { has_selection: true },
        AddIdentity,
        RecordBinlogDamage,
        SkipMissingBinlogs(Some(MissingData::NotMirroredYet)),
        SkipDamagedWrites,
        RestoreBeside(name()),
        RenameOrReplace(name()),
        PlacePartition { point, other_name: name(), swap: PartitionSwap::WithCollection },
        RestoreCopy { at_ms: UnixMillis::now(), other_name: name() },
        AllowNewKeys { may_keep_keys: true },
        RepeatUndo("wait".into()),
    ]
}
