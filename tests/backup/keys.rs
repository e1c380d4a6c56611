//! Recipients are added, removed and rotated without a new copy of any file.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_test_support::{assert_says, says};
use eyrie_tests::files::files;
use eyrie_tests::place::wait_until;
use eyrie_tests::small_milvus::{SmallMilvus, log_name};
use serde_json::Value;

use crate::backup::holds::{SHORT_RETENTION, run_refused};
use crate::backup::replicas::{Agent, agent_settings, restore};

#[test]
fn the_rotated_key_reads_everything_and_the_old_one_nothing_new() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    milvus.backup_ok("copy --to ./replica")?;
    let objects = files(&milvus.path("archive/objects"))?;
    let rotate = format!("keys rotate --from {old} --to {new}");
    assert_says!(run_refused(&milvus, &rotate)?, "identity_is_needed", "--identity FILE");
    assert_says!(run_refused(&milvus, &format!("{rotate} --identity new"))?, "identity_is_needed", "--identity FILE");
    assert_says!(run_refused(&milvus, &format!("keys remove {old}"))?, "last_recipient");

    let output = milvus.backup_ok(&format!("{rotate} --identity old"))?;
    assert_says!(output, "old_key_still_reads");
    assert_says!(output, "key_can_be_extracted");
    assert!(files(&milvus.path("archive/objects"))? == objects);
    milvus.flush(2)?;
    assert_says!(run_refused(&milvus, "take")?, "removed_from_archive");
    assert_says!(run_refused(&milvus, &format!("keys add {old} --identity new"))?, "removed_and_recipient");

    milvus.configure(&format!("recipients: [{new}]\n{SHORT_RETENTION}"))?;
    let taken = milvus.backup_ok("take")?;
    assert_says!(taken, "needs_only_key", new);
    milvus.backup_ok("verify --read-data")?;
    milvus.backup_ok("expire")?;
    milvus.backup_ok("verify")?;
    restore(&milvus, "--identity new", &[1, 2])?;
    milvus.backup_ok("drill --identity new")?;
    let refusal = run_refused(&milvus, "restore --identity old --data-dir none --to-bucket ./none")?;
    assert!(refusal.contains(&new), "{refusal}");
    fs::remove_file(milvus.path("bucket").join(log_name(1, 1000)))?;
    milvus.backup_ok("heal --identity new")?;

    milvus.backup_ok("copy --to ./replica")?;
    fs::remove_dir_all(milvus.path("archive"))?;
    restore(&milvus, "--archive ./replica --identity new", &[1, 2])?;
    milvus.backup_ok("verify --archive ./replica")?;
    assert_says!(
        run_refused(&milvus, &format!("take --archive ./replica --recipient {old}"))?,
        "recipient_was_removed"
    );
    Ok(())
}

#[test]
fn heavy_age_opens_a_file_in_two_steps_after_two_rotations() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    let third = keygen(&milvus, "third")?;
    milvus.backup_ok(&format!("keys rotate --from {old} --to {new} --identity old"))?;
    milvus.backup_ok(&format!("keys rotate --from {new} --to {third} --identity new"))?;
    let listed: Value = serde_json::from_str(&milvus.backup("keys list -w json")?.stdout)?;
    let ring = listed["rings"][1]["file"].as_str().context("a second ring")?;
    fs::remove_dir_all(milvus.path("archive/catalog"))?;

    let name = log_name(1, 1000);
    let script = format!(
        "age -d -i third archive/{ring} > earlier && age -d -i earlier archive/objects/{name}*.age | zstd -dcf"
    );
    let output = Command::new("sh").args(["-c", &script]).current_dir(milvus.path("")).output()?;
    assert!(output.stdout == fs::read(milvus.path("bucket").join(name))?, "{output:?}");
    Ok(())
}

#[test]
fn a_key_that_knows_a_recipient_is_only_removed_together_with_it() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    milvus.backup_ok(&format!("keys add {new} --identity old"))?;
    milvus.backup_ok(&format!("get {} --to saved --identity new", log_name(1, 1000)))?;
    assert_says!(milvus.backup_ok("take")?, "unlisted_reader");
    assert_says!(run_refused(&milvus, &format!("keys remove {new}"))?, "could_still_read");

    let third = keygen(&milvus, "third")?;
    milvus.backup_ok(&format!("keys rotate --from {new} --from {old} --to {third} --identity old"))?;
    restore(&milvus, "--identity third", &[1])
}

#[test]
fn a_damaged_header_is_not_taken_for_a_wrong_key() -> Result<()> {
    let (milvus, ..) = with_backup()?;
    let objects = milvus.path("archive/objects");
    let (name, mut content) = files(&objects)?.into_iter().next().context("an object")?;
    // a character of the sender's public key
    let at = content.windows(7).position(|part| part == b"X25519 ").context("a recipient")? + 10;
    content[at] = if content[at] == b'A' { b'B' } else { b'A' };
    fs::write(objects.join(name), content)?;

    let line = "restore --identity old --data-dir restored --to-bucket ./objects";
    let refused = milvus.backup(line)?.text;
    assert_says!(refused, "checksum_mismatch");
    assert!(!says!(refused, "other_keys"), "{refused}");
    milvus.backup(&format!("{line} --partial"))?;
    assert!(milvus.path("restored").exists());
    Ok(())
}

#[test]
fn no_key_counts_as_removed_while_the_agent_encrypts_for_it() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    let start_agent = |recipient: &str| -> Result<Agent> {
        milvus.configure(&format!("recipients: [{recipient}]\n{}", agent_settings()?.1))?;
        Agent::start_writing(&milvus)
    };
    let rotate = format!("keys rotate --from {old} --to {new} --identity old");

    let agent = start_agent(&old)?;
    let outcome = milvus.backup(&rotate)?;
    assert!(outcome.code == 1, "{outcome:?}");
    assert_says!(outcome.text, "none_removed_yet");
    assert!(!says!(milvus.backup_ok("keys list")?, "removed"));
    restore(&milvus, "--identity new", &[1])?;
    drop(agent);

    let _agent = start_agent(&new)?;
    assert_says!(milvus.backup_ok(&rotate)?, "removed_key_is_listed");
    assert_eq!(files(&milvus.path("archive/keys"))?.len(), 3);
    Ok(())
}

#[test]
fn catalog_and_key_files_stand_in_for_each_other() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    let before = files(&milvus.path("archive/catalog"))?;
    milvus.backup_ok(&format!("keys rotate --from {old} --to {new} --identity old"))?;
    let key_files = files(&milvus.path("archive/keys"))?;

    fs::remove_dir_all(milvus.path("archive/keys"))?;
    restore(&milvus, "--identity new", &[1])?;
    let outcome = milvus.backup("verify")?;
    assert!(outcome.code == 1 && outcome.text.contains("--repair"), "{outcome:?}");
    milvus.backup_ok("verify --repair")?;
    assert!(files(&milvus.path("archive/keys"))? == key_files);

    // as after a kill before the records, or a rebuild of the catalog
    for name in files(&milvus.path("archive/catalog"))?.keys().filter(|name| !before.contains_key(*name)) {
        fs::remove_file(milvus.path("archive/catalog").join(name))?;
    }
    let pins = files(&milvus.path(""))?;
    for pin in pins.keys().filter(|name| name.contains("pins/")) {
        fs::remove_file(milvus.path(pin))?;
    }
    restore(&milvus, "--identity new", &[1])?;
    restore(&milvus, "--identity old", &[1])?;
    assert_says!(run_refused(&milvus, "take")?, "removed_from_archive");
    milvus.backup_ok(&format!("take --recipient {new}"))?;
    milvus.backup_ok("copy --to ./replica")?;
    assert!(files(&milvus.path("replica/keys"))? == key_files);
    Ok(())
}

#[test]
fn a_copy_of_a_rebuilt_catalog_has_the_key_rings() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    milvus.backup_ok(&format!("keys rotate --from {old} --to {new} --identity old"))?;
    fs::remove_dir_all(milvus.path("archive/catalog"))?;

    milvus.backup_ok("rebuild --identity old --identity new")?;
    milvus.backup_ok("copy --to ./replica")?;
    assert!(files(&milvus.path("replica/keys"))? == files(&milvus.path("archive/keys"))?);
    Ok(())
}

#[test]
fn a_rebuilt_catalog_still_asks_for_the_key_of_earlier_objects() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    milvus.configure(&format!("recipients: [{new}]"))?;
    milvus.flush(2)?;
    milvus.backup_ok("take")?;
    fs::remove_dir_all(milvus.path("archive/catalog"))?;
    milvus.backup_ok("rebuild --identity old --identity new")?;

    milvus.flush(3)?;
    let taken = milvus.backup_ok("take")?;
    for key in [&old, &new] {
        assert_says!(taken, "needs_key", key);
    }
    assert!(!says!(taken, "alternative_key", "age1"), "{taken}");
    let refusal = run_refused(&milvus, "restore --identity new --data-dir none --to-bucket ./none")?;
    assert!(refusal.contains(&old), "{refusal}");
    restore(&milvus, "--identity old --identity new", &[1, 2, 3])
}

#[test]
fn a_repaired_first_record_has_the_recipients_of_a_file_or_a_warning() -> Result<()> {
    for is_readable in [true, false] {
        let milvus = SmallMilvus::start()?;
        let recipient = keygen(&milvus, "key")?;
        let file = milvus.path("recipients");
        fs::write(&file, &recipient)?;
        milvus.configure(&format!("recipients: ['file:{}']", file.display()))?;
        milvus.flush(1)?;
        milvus.backup_ok("take")?;

        let first = files(&milvus.path("archive/catalog"))?.into_keys().next().context("a record")?;
        fs::remove_file(milvus.path("archive/catalog").join(first))?;
        if !is_readable {
            fs::remove_file(&file)?;
        }

        let repaired = milvus.backup_ok("verify --repair")?;
        if is_readable {
            assert!(!says!(repaired, "unknown_recipients"), "{repaired}");
        } else {
            assert_says!(repaired, "unknown_recipients");
        }
        let listed = milvus.backup_ok("keys list")?;
        assert!(listed.contains(&recipient) == is_readable && !listed.contains("file:"), "{listed}");
    }
    Ok(())
}

#[test]
fn a_removal_says_which_files_the_remaining_key_cannot_read() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    milvus.configure(&format!("recipients: [{new}]"))?;
    milvus.backup_ok("take")?;

    let outcome = milvus.backup(&format!("keys remove {old}"))?;
    assert!(outcome.code == 1, "{outcome:?}");
    assert_says!(outcome.text, "cannot_read_old_files", new, old);
    milvus.backup_ok(&format!("keys add {new} --identity old"))?;
    restore(&milvus, "--identity new", &[1])
}

#[test]
fn the_keys_of_a_replica_follow_its_origin() -> Result<()> {
    let (milvus, old, new) = with_backup()?;
    milvus.backup_ok("copy --to ./replica")?;

    let rotate = format!("keys rotate --from {old} --to {new} --identity old");
    milvus.backup_ok(&rotate)?;
    milvus.backup_ok("copy --to ./replica")?;
    assert_says!(run_refused(&milvus, &format!("{rotate} --archive ./replica"))?, "is_a_replica");
    restore(&milvus, "--archive ./replica --identity new", &[1])
}

#[test]
fn no_maintenance_lets_a_later_backup_write_in_clear() -> Result<()> {
    let (milvus, ..) = with_backup()?;
    milvus.configure(SHORT_RETENTION)?;
    for line in ["verify --read-data", "hold first --at latest", "release first", "expire", "drill --identity old"] {
        milvus.backup_ok(line)?;
        let taken = milvus.backup("take")?;
        assert!(taken.code == 2, "after `{line}`: {taken:?}");
        assert_says!(taken.text, "would_be_in_clear");
    }

    milvus.backup_ok("copy --to ./replica")?;
    assert_says!(run_refused(&milvus, "take --archive ./replica")?, "would_be_in_clear");
    fs::remove_dir_all(milvus.path("archive/catalog"))?;
    milvus.backup_ok("rebuild --identity old")?;
    assert_says!(run_refused(&milvus, "take")?, "would_be_in_clear");
    Ok(())
}

#[test]
fn a_backup_without_the_section_milvus_does_not_write_in_clear() -> Result<()> {
    let (milvus, ..) = with_backup()?;
    let archive = milvus.path("archive");
    let before = files(&milvus.path("archive"))?;

    let output =
        milvus.eyrie.output(&["take", "--archive", &archive.to_string_lossy(), "--etcd", &milvus.store.endpoint()])?;
    assert_says!(String::from_utf8_lossy(&output.stderr), "would_be_in_clear");
    assert!(output.status.code() == Some(2) && files(&archive)? == before);
    Ok(())
}

#[test]
fn a_point_needs_the_key_of_each_period_from_which_it_has_objects() -> Result<()> {
    let (milvus, first, second) = with_backup()?;
    let third = keygen(&milvus, "third")?;
    for (segment, recipient) in [(2, &second), (3, &third)] {
        milvus.configure(&format!("recipients: [{recipient}]"))?;
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
    }
    let taken = milvus.backup_ok("take")?;
    assert!([&first, &second, &third].iter().all(|key| taken.contains(*key)), "{taken}");

    for (given, missing) in [("new third", &first), ("old third", &second), ("old new", &third)] {
        let identities = given.replace(' ', " --identity ");
        let line = format!("restore --identity {identities} --data-dir none --to-bucket ./none");
        let refusal = run_refused(&milvus, &line)?;
        assert!(refusal.contains(missing), "{refusal}");
    }
    restore(&milvus, "--identity old --identity new --identity third", &[1, 2, 3])
}

#[test]
fn all_data_is_encrypted_after_the_backup_of_a_busy_store_was_stopped() -> Result<()> {
    let (milvus, ..) = with_backup()?;
    let tail = milvus.eyrie.tail(&["tail", "--config", &milvus.path("eyrie.yaml").to_string_lossy()])?;

    // the changes of a busy store travel in the records, and get a file at the end
    let is_inline = |record: &Vec<u8>| String::from_utf8_lossy(record).contains("\"inline\"");
    let write_and_look = || {
        milvus.store.etcdctl_ok(&["put", "busy", "birds"]).is_ok()
            && files(&milvus.path("archive/catalog")).is_ok_and(|records| records.values().any(is_inline))
    };
    assert!(wait_until(Duration::from_secs(120), write_and_look), "no record has a segment");
    tail.stop()?;

    assert_all_data_is_encrypted(&milvus)?;
    restore(&milvus, "--identity old", &[1])
}

#[test]
fn a_repair_encrypts_and_needs_the_configured_recipients() -> Result<()> {
    let (milvus, ..) = with_backup()?;
    milvus.flush(2)?;
    milvus.backup_ok("take")?;
    let objects = milvus.path("archive/objects");
    fs::remove_file(objects.join(files(&objects)?.keys().next().context("an object")?))?;
    let configuration = fs::read(milvus.path("eyrie.yaml"))?;
    milvus.configure("")?;
    assert_eq!(milvus.backup("verify --repair")?.code, 1, "anybody may have added a key to the catalog");
    fs::write(milvus.path("eyrie.yaml"), configuration)?;
    milvus.backup_ok("verify --repair")?;

    assert_all_data_is_encrypted(&milvus)?;
    restore(&milvus, "--identity old", &[1, 2])
}

#[test]
fn an_object_from_before_the_encryption_is_repaired_only_for_the_configured_recipients() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let key = keygen(&milvus, "key")?;
    let other = keygen(&milvus, "other")?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    milvus.backup_ok(&format!("take --recipient {key} --allow-unencrypted"))?;
    let objects = milvus.path("archive/objects");
    fs::remove_file(objects.join(log_name(1, 1000)))?;
    let before = files(&objects)?;

    milvus.configure(&format!("recipients: [{other}]"))?;
    let refused = milvus.backup("verify --repair")?;
    assert!(refused.code != 0 && files(&objects)? == before, "{refused:?}");

    milvus.configure(&format!("recipients: [{key}]"))?;
    milvus.backup_ok("verify --repair")?;
    for (name, content) in files(&objects)? {
        assert!(before.contains_key(&name) || content.starts_with(b"age-encryption.org/"), "{name} is not encrypted");
    }
    restore(&milvus, "--identity key", &[1])
}

#[test]
fn a_restore_plan_demands_a_key_that_only_two_of_many_objects_need() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let old = keygen(&milvus, "old")?;
    let new = keygen(&milvus, "new")?;
    milvus.flush(5)?;
    milvus.backup_ok(&format!("take --recipient {old}"))?;
    // a sample of these 132 objects has every third one, and so neither of the last two
    milvus.flush_many(4, 130)?;
    milvus.backup_ok(&format!("take --recipient {new}"))?;

    let plan = "restore --dry-run --data-dir none --to-bucket ./objects --identity new";
    let refused = milvus.backup(plan)?;
    assert!(refused.code != 0 && refused.text.contains(&old), "{refused:?}");
    milvus.backup_ok(&format!("{plan} --identity old")).map(drop)
}

fn assert_all_data_is_encrypted(milvus: &SmallMilvus) -> Result<()> {
    let start_of_encrypted = STANDARD.encode("age-encryption.org");
    for (name, content) in files(&milvus.path("archive"))? {
        let is_data = ["full/", "tail/", "objects/"].iter().any(|folder| name.starts_with(folder));
        assert!(!is_data || content.starts_with(b"age-encryption.org/"), "{name} is not encrypted");
        let text = String::from_utf8_lossy(&content);
        assert!(!text.contains("\"birds\""), "{name} names a collection");
        // records have segments and settings in Base64
        for field in ["\"inline\":\"", "\"content\":\""] {
            let is_encrypted = text.split(field).skip(1).all(|value| value.starts_with(&start_of_encrypted));
            assert!(is_encrypted, "{field} in {name} is not encrypted");
        }
    }
    Ok(())
}

/// A backup of one segment for the key in the file `old`. Returns its recipient, and that of the file `new`.
fn with_backup() -> Result<(SmallMilvus, String, String)> {
    let milvus = SmallMilvus::start()?;
    let old = keygen(&milvus, "old")?;
    let new = keygen(&milvus, "new")?;
    milvus.configure(&format!("recipients: [{old}]"))?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    Ok((milvus, old, new))
}

fn keygen(milvus: &SmallMilvus, file: &str) -> Result<String> {
    let output = milvus.eyrie.run(&["keygen", &milvus.path(file).display().to_string()])?;
    Ok(output.lines().next().context("a recipient")?.to_owned())
}
