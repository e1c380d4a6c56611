//! No output shows a secret or a control character, wherever the user has put it.

use std::fs;

use eyrie_tests::small_milvus::{SmallMilvus, collection};
use eyrie_tests::verdict::Verdict;
use serde_json::Value;

use super::eyrie;

const KEY: &str = "AGE-SECRET-KEY-1CANARYQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQ";
const CONTROLS: &str = "\u{1b}[2J\u{9b}\u{202e}\r";

#[test]
fn secrets_in_the_wrong_place_are_not_printed() -> Verdict {
    let milvus = SmallMilvus::start()?;
    let dir = milvus.path("");
    let take = "backup take --config wrong.yaml";
    let source = format!("source: {{ endpoints: [{}] }}", milvus.store.endpoint());
    let archive =
        |settings: &str| format!("{source}\narchive: {{ url: 's3://b', endpoint: 'http://127.0.0.1:1', {settings} }}");
    let mirror = "mirror bucket copy --target-config wrong.yaml";
    let cases = [
        (take.to_owned(), "source: canary\narchive: a".to_owned()),
        (take.into(), "source: { endpoints: [a], password:canary }\narchive: a".into()),
        (take.into(), archive("access-key: !env Canary1234, secret-key: !env Canary1234")),
        (take.into(), archive("access-key: !file wJalr/K7canary/bPxRfiCY, secret-key: !file wJalr/K7canary/bPxRfiCY")),
        (format!("backup take --config {KEY}"), String::new()),
        (format!("backup restore --config eyrie.yaml --data-dir new --identity {KEY}"), String::new()),
        (format!("backup list {KEY}"), String::new()),
        (KEY.into(), String::new()),
        (mirror.into(), "canary".into()),
        (mirror.into(), "parallel: canary".into()),
        ("mirror ftp://user:canary@127.0.0.1:1/a copy".into(), String::new()),
        ("mirror bucket copy --parallel https://127.0.0.1:1/?sig=canary".into(), String::new()),
        (format!("milvus-backup list --config {KEY}"), String::new()),
        ("milvus-backup list --set milvus.password:canary".into(), String::new()),
        ("milvus-backup list --config wrong.yaml".into(), "milvus: {password:canary, port: canary}".into()),
        ("ctl --endpoints http://root:canary@127.0.0.1:1 --command-timeout 1s get a".into(), String::new()),
        ("serve --listen-client-urls ftp://root:canary@127.0.0.1:1".into(), String::new()),
        (format!("utl snapshot status {KEY}"), String::new()),
    ];

    let mut leaks = Vec::new();
    for (line, config) in cases {
        fs::write(milvus.path("wrong.yaml"), &config)?;
        let outcome = eyrie(&dir, &line)?;
        assert!(outcome.code > 0 && !outcome.text.is_empty(), "{line}: {outcome:?}");
        if outcome.text.to_lowercase().contains("canary") {
            leaks.push(format!("{line} with `{config}`: {}", outcome.text));
        }
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
    Ok(())
}

#[test]
fn control_characters_are_escaped_and_json_stays_exact() -> Verdict {
    let milvus = SmallMilvus::start()?;
    let dir = milvus.path("");
    let name = format!("a{CONTROLS}b");
    milvus.backup_ok("take")?;
    milvus.put(&[collection(7, &name)])?;
    milvus.backup_ok("take")?;
    milvus.write_object(&name, "content")?;

    for line in [
        "backup history --config eyrie.yaml",
        "backup history --config eyrie.yaml -w json",
        "mirror --dry-run bucket copy",
        "mirror --dry-run bucket copy -w json",
        &format!("backup list --config {name}"),
        &format!("backup list --config {name} -w json"),
        &format!("milvus-backup list --config {name}"),
        &format!("utl snapshot status {name}"),
        &name,
    ] {
        let text = eyrie(&dir, line)?.text;
        assert!(!text.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\r']), "{line:?}: {text:?}");
    }

    let plan: Value = serde_json::from_str(&eyrie(&dir, "mirror --dry-run bucket copy -w json")?.stdout)?;
    assert_eq!(plan["plan"]["copies"][0]["key"], name);
    Ok(())
}
