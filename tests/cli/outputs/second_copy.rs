//! `eyrie mirror` destroys nothing that it cannot read, and keeps a second copy of an archive valid.

use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use eyrie_test_support::assert_says;
use eyrie_tests::binaries::Program;
use eyrie_tests::files::files;
use eyrie_tests::small_milvus::SmallMilvus;
use eyrie_tests::store::bounded;
use eyrie_tests::verdict::Verdict;

use super::{TIMEOUT, eyrie, eyrie_ok};

#[test]
fn heavy_file_that_cannot_be_examined_keeps_its_copy() -> Verdict {
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    fs::create_dir_all(dir.join("src/a"))?;
    fs::write(dir.join("src/a/precious"), "1")?;
    fs::write(dir.join("src/other"), "2")?;
    eyrie_ok(dir, "mirror src dst")?;

    let mut strace = Command::new("strace");
    strace.args(["-f", "-o", "calls", "-e", "trace=newfstatat,statx", "-e", "inject=newfstatat,statx:error=EIO"]);
    strace.arg("-P").arg(dir.join("src/a")).arg(&Program::under_test()?.serve[0]);
    strace.args(["mirror", "--remove", "src", "dst"]).current_dir(dir).stdout(Stdio::null()).stderr(Stdio::piped());
    let output = bounded(&mut strace, TIMEOUT)?;

    assert!(dir.join("dst/a/precious").exists(), "the copy was deleted");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8(output.stderr)?.contains("file a/precious"));
    Ok(())
}

#[test]
fn files_behind_a_dangling_link_are_not_planned_for_removal() -> Verdict {
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    fs::create_dir_all(dir.join("src/a"))?;
    fs::write(dir.join("src/a/precious"), "1")?;
    fs::write(dir.join("src/other"), "2")?;
    eyrie_ok(dir, "mirror src dst")?;
    fs::remove_dir_all(dir.join("src/a"))?;
    std::os::unix::fs::symlink(dir.join("unmounted"), dir.join("src/a"))?;

    for line in ["mirror --remove --dry-run src dst", "mirror --remove src dst"] {
        let outcome = eyrie(dir, line)?;
        assert!(outcome.code == 1 && !outcome.text.contains("remove a/precious"), "{outcome:?}");
    }
    assert!(dir.join("dst/a/precious").exists());
    Ok(())
}

#[test]
fn incomplete_copy_is_a_valid_earlier_archive() -> Verdict {
    let milvus = archived_and_mirrored()?;
    let dir = milvus.path("");
    milvus.flush(4)?;
    milvus.backup_ok("take")?;

    let before = files(&milvus.path("copy"))?;
    let archive = files(&milvus.path("archive"))?;
    let new = archive.keys().find(|name| name.starts_with("objects/") && !before.contains_key(*name));
    let unreadable = milvus.path("archive").join(new.context("a new object")?);
    fs::remove_file(&unreadable)?;
    std::os::unix::fs::symlink("nowhere", &unreadable)?;

    let outcome = eyrie(&dir, "mirror archive copy")?;
    assert_eq!(outcome.code, 1, "{outcome:?}");
    let records = files(&milvus.path("copy/catalog"))?;
    assert_eq!(records.len(), before.keys().filter(|name| name.starts_with("catalog/")).count());
    eyrie_ok(&dir, "backup verify --config copy.yaml")?;

    // The advice for a file that is lost for good.
    let advice = outcome.text.split('`').find_map(|part| part.strip_prefix("eyrie ")).context("advice")?;
    eyrie_ok(&dir, advice)?;
    assert!(files(&milvus.path("copy/catalog"))? == files(&milvus.path("archive/catalog"))?);
    Ok(())
}

#[test]
fn damaged_or_restarted_source_does_not_destroy_the_copy() -> Verdict {
    let milvus = archived_and_mirrored()?;
    let dir = milvus.path("");
    let before = files(&milvus.path("copy"))?;
    let run_refused = |line: &str| -> Result<String> {
        let outcome = eyrie(&dir, line)?;
        assert!(files(&milvus.path("copy"))? == before, "`{line}` changed the copy: {outcome:?}");
        assert!(outcome.code == 2, "{outcome:?}");
        Ok(outcome.text)
    };

    let first = "catalog/000000000001.json";
    fs::write(milvus.path("archive").join(first), "")?;
    assert_says!(run_refused("mirror archive copy")?, "source_is_damaged");
    fs::copy(milvus.path("copy").join(first), milvus.path("archive").join(first))?;
    eyrie_ok(&dir, "mirror archive copy")?;

    fs::remove_dir_all(milvus.path("archive/catalog"))?;
    let refusal = run_refused("mirror --remove archive copy")?;
    assert!(refusal.contains("--remove-all-if-source-is-empty"), "{refusal}");

    fs::remove_dir_all(milvus.path("archive"))?;
    fs::remove_dir_all(milvus.path("state"))?;
    milvus.backup_ok("take")?;
    assert_says!(run_refused("mirror archive copy")?, "another_archive");

    fs::remove_dir_all(milvus.path("archive/catalog"))?;
    eyrie_ok(&dir, "mirror --remove --remove-all-if-source-is-empty archive copy")?;
    assert!(files(&milvus.path("copy"))? == files(&milvus.path("archive"))?);
    Ok(())
}

#[test]
fn copy_that_was_verified_can_be_updated() -> Verdict {
    let milvus = archived_and_mirrored()?;
    let dir = milvus.path("");

    for segment in [None, Some(4)] {
        if let Some(segment) = segment {
            milvus.flush(segment)?;
            milvus.backup_ok("take")?;
        }
        let before = files(&milvus.path("copy"))?;
        eyrie_ok(&dir, "backup verify --config copy.yaml")?;
        assert!(files(&milvus.path("copy"))? != before, "verify has written no record");

        eyrie_ok(&dir, "mirror --remove archive copy")?;
        assert!(files(&milvus.path("copy"))? == files(&milvus.path("archive"))?);
        fs::remove_dir_all(milvus.path("state"))?;
    }
    Ok(())
}

fn archived_and_mirrored() -> Result<SmallMilvus> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(3)?;
    milvus.backup_ok("take")?;
    eyrie_ok(&milvus.path(""), "mirror archive copy")?;

    let config = fs::read_to_string(milvus.path("eyrie.yaml"))?;
    fs::write(milvus.path("copy.yaml"), config.replace("/archive", "/copy"))?;
    Ok(milvus)
}
