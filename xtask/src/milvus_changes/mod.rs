//! `cargo xtask milvus-changes`: lists what a checkout of Milvus has beyond `known.txt` of the crate `formats`.
//!
//! The output has the form of that file, with `?` for the verdict, and a comment with the place in Milvus's source.

mod go;
mod known;
mod protobuf;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use self::known::Known;

const USAGE: &str = "\
cargo xtask milvus-changes PATH [--proto PATH] [--known-up-to RELEASE]

  PATH                    a checkout of Milvus 2.6 or later
  --proto PATH            a checkout of milvus-proto, at the version in Milvus's go.mod. Without it, the schema's fields are
                          compared by their names in Milvus's Go code, and the bodies of inserts and deletes are not compared
  --known-up-to RELEASE   use only the sections of known.txt up to this one";

const KNOWN: &str = "crates/milvus/formats/known.txt";

/// Lines for `known.txt` without a verdict, each with the file that has it.
type Changes = BTreeMap<String, PathBuf>;

pub(crate) fn main(args: &[String]) -> Result<()> {
    let mut checkout = None;
    let mut proto = None;
    let mut last_section = None;
    let mut args = args.iter().map(String::as_str);
    while let Some(arg) = args.next() {
        match arg {
            "--proto" => proto = Some(Path::new(args.next().context(USAGE)?)),
            "--known-up-to" => last_section = Some(args.next().context(USAGE)?),
            _ if checkout.is_none() && !arg.starts_with('-') => checkout = Some(Path::new(arg)),
            _ => bail!(USAGE),
        }
    }

    let checkout = checkout.context(USAGE)?;
    let known = fs::read_to_string(crate::shell::root().join(KNOWN))?;
    let changes = list_changes(&Known::parse(&known, last_section)?, checkout, proto)?;
    for (line, file) in &changes {
        println!("? {line}   # {}", file.strip_prefix(checkout).unwrap_or(file).display());
    }

    if proto.is_none() {
        println!("Without --proto, the bodies of inserts and deletes, and the data types, were not compared.");
    }
    ensure!(changes.is_empty(), "{} changes are not classified in {KNOWN}", changes.len());
    println!("Everything that was compared is classified.");
    Ok(())
}

fn list_changes(known: &Known, checkout: &Path, proto: Option<&Path>) -> Result<Changes> {
    let mut changes = go::list_changes(known, checkout)?;
    changes.extend(protobuf::list_changes(known, &checkout.join("pkg/proto"))?);
    changes.extend(match proto {
        Some(proto) => protobuf::list_changes(known, &proto.join("proto"))?,
        None => go::list_schema_fields(known, checkout)?,
    });
    Ok(changes)
}

/// The files at or below a path that end like this, with their text, but no tests. Fails if there is none, since Milvus
/// has then moved what is to be compared.
fn read_sources(path: &Path, suffix: &str) -> Result<Vec<(PathBuf, String)>> {
    let mut sources = Vec::new();
    let mut waiting = vec![path.to_owned()];
    while let Some(next) = waiting.pop() {
        let name = next.to_string_lossy();
        if let Ok(entries) = fs::read_dir(&next) {
            waiting.extend(entries.flatten().map(|entry| entry.path()));
        } else if name.ends_with(suffix) && !name.ends_with("_test.go") && !name.ends_with(".pb.go") {
            let text = fs::read_to_string(&next).with_context(|| format!("cannot read {name}"))?;
            sources.push((next, text));
        }
    }
    ensure!(!sources.is_empty(), "{} has no file *{suffix}: is this the right checkout?", path.display());
    sources.sort();
    Ok(sources)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "[1.0]
understood key datacoord-meta/import-task/1
understood value messages.MessageType 2 Insert
understood field schema.FieldSchema 1 fieldID
understood property _t
understood folder insert_log
understood format SnapshotFormatVersion 5
understood format woodpecker v1
understood format milvus-storage abc
understood default common.storage.useLoonFFI false
";
    const NEW: [&str; 8] = [
        "default common.storage.useLoonFFI true",
        "field schema.FieldSchema ? ElementNullable",
        "folder import_v3",
        "format SnapshotFormatVersion 6",
        "format woodpecker v2",
        "key import-task-v3",
        "property _x",
        "value messages.MessageType 49 UpdateImport",
    ];

    fn write_checkout() -> tempfile::TempDir {
        let files = [
            (
                "internal/metastore/kv/datacoord/constant.go",
                "const (\n A = 1\n TaskPrefix = Meta + \"/import-task\"\n)",
            ),
            ("internal/metastore/kv/datacoord/keys.go", "return fmt.Sprintf(\"%s/import-task-v3/%d\", Meta, id)"),
            (
                "internal/metastore/model/field.go",
                "return &schemapb.FieldSchema{\n FieldID: a,\n ElementNullable: b,\n}",
            ),
            ("internal/storage/rw.go", "const SnapshotFormatVersion = 6 // the newest"),
            ("internal/core/thirdparty/milvus-storage/CMakeLists.txt", "set( milvus-storage_VERSION abc)"),
            ("pkg/go.mod", "require (\n github.com/zilliztech/woodpecker v2\n)"),
            ("pkg/common/common.go", "InsertPath = `insert_log`\nconst ImportRootPath = \"import_v3\""),
            ("pkg/util/constant.go", "package util"),
            ("pkg/util/metautil/binlog.go", "package metautil"),
            ("pkg/streaming/util/message/properties.go", "typeKey = \"_t\"\nother = \"_x\""),
            ("pkg/util/paramtable/all.go", "Key: \"common.storage.useLoonFFI\",\nDefaultValue: \"true\","),
            ("pkg/proto/messages.proto", "package a.messages; enum MessageType { Insert = 2; UpdateImport = 49; }"),
        ];
        let checkout = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = checkout.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        checkout
    }

    #[test]
    fn each_kind_of_change_is_listed_until_it_is_classified() {
        let checkout = write_checkout();
        let text = format!("{OLD}[2.0]\n{}", NEW.map(|line| format!("harmless {line}\n")).concat());
        let list = |last| list_changes(&Known::parse(&text, last).unwrap(), checkout.path(), None).unwrap();

        assert_eq!(list(Some("1.0")).into_keys().collect::<Vec<_>>(), NEW);
        assert_eq!(list(None), Changes::new());
    }

    #[test]
    fn a_checkout_without_a_compared_folder_is_refused() {
        let checkout = write_checkout();
        fs::remove_dir_all(checkout.path().join("internal/metastore/kv")).unwrap();

        assert!(list_changes(&Known::parse(OLD, None).unwrap(), checkout.path(), None).is_err());
    }
}
