use anyhow::Result;

use super::{check, escape, locate_snapshots, unescape};
use crate::{assert_says, phrase, says};

/// Checks a text against the snapshot `name` in a file with this content. Returns the content afterwards.
fn check_file(content: &str, text: &str, values: &[&str], may_renew: bool) -> Result<String> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), content)?;
    let values: Vec<String> = values.iter().map(|value| value.to_string()).collect();
    check(file.path(), text, "name", &values, may_renew)?;
    Ok(std::fs::read_to_string(file.path())?)
}

fn read_failure(content: &str, text: &str, values: &[&str], may_renew: bool) -> String {
    check_file(content, text, values, may_renew).unwrap_err().to_string()
}

#[test]
fn a_text_matches_if_it_contains_the_passage_with_its_values() {
    let text = String::from("It restored 30 rows of birds. Next: nothing");

    assert_says!(text, "plain");
    assert_says!(text[3..], "rows_are_restored", 30, "birds");
    assert!(says!(text, "rows_are_restored", 30, "birds"));
    assert!(!says!(text, "rows_are_restored", 31, "birds"));
    assert_eq!(phrase!("rows_are_restored", "{}", 1), "restored {} rows of 1");
}

#[test]
fn escapes_stand_for_spaces_line_breaks_and_backslashes() {
    assert_eq!(phrase!("escapes"), " a\nb\\n ");

    let passage = "a\\s\\\nb\\\\n";
    assert_eq!(unescape(&escape(passage)), passage);
}

#[test]
fn snapshots_are_beside_the_source_however_it_is_named() -> Result<()> {
    let path = locate_snapshots("crates/common/test-support/src/../src/wording/tests.rs")?;
    assert!(path.ends_with("test-support/src/wording/snapshots/tests.txt"), "{path:?}");
    Ok(())
}

#[test]
fn a_mismatch_shows_the_text_and_how_to_renew() {
    let failure = read_failure("name: was changed\n", "was altered", &[], false);
    assert!(failure.contains("was altered") && failure.contains("EYRIE_BLESS=1"), "{failure}");
}

#[test]
fn a_faulty_snapshot_fails_even_in_a_renewal() {
    for (content, cause) in [
        ("other_name: text\n", "add the line `name: PASSAGE`"),
        ("name: text\nname: text\n", "defined again"),
        ("name: \n", "is empty"),
        ("name: text{}\n", "takes 1 values"),
    ] {
        let failure = read_failure(content, "text", &[], true);
        assert!(failure.contains(cause), "{failure}");
    }
}

#[test]
fn a_renewal_replaces_one_line_and_keeps_the_values_out() -> Result<()> {
    let old = "first: a\nname: {} rows of {} were restored\nlast: b\n";
    let text = "Took 12 ms\n30 rows of birds are restored in /tmp/a1\nDone";

    let renewed = check_file(old, text, &["30", "birds"], true)?;
    assert_eq!(renewed, "first: a\nname: {} rows of {} are restored\nlast: b\n");
    assert_eq!(check_file(&renewed, text, &["30", "birds"], false)?, renewed);
    Ok(())
}

#[test]
fn a_renewal_avoids_digits_and_the_keys_of_json() -> Result<()> {
    let text = r#"{"a":"the archive is 7 damaged","b":"the archive is now damaged"}"#;
    assert_eq!(check_file("name: the archive is damaged\n", text, &[], true)?, "name: the archive is now damaged\n");
    Ok(())
}

#[test]
fn a_renewal_accepts_no_other_value() {
    for text in ["130 rows are deleted", "30,000 rows are deleted", "20 rows were deleted, 30 rows were selected"] {
        read_failure("name: {} rows were deleted\n", text, &["30"], true);
    }
}

#[test]
fn a_renewal_without_a_similar_passage_names_the_line() {
    let failure = read_failure("first: a\nname: the archive is damaged\n", "all is well", &[], true);
    assert!(failure.contains("edit `name` in ") && failure.ends_with(":2"), "{failure}");
}
