//! What `open` prints when it serves, when the archive is no longer needed, and when it ends.

use std::os::unix::ffi::OsStrExt;

use eyrie_restore::open::{Access, Addresses, CheckedObjects, Opened};
use eyrie_text::{byte_size, plural, printable, shell_word};
use serde_json::{Value, json};

use super::Open;
use crate::output;
use crate::progress::{self, Output};

const LACKS_OBJECTS: &str =
    "WARNING: objects of this point in time are missing or unverified, so some collections may not load.";

pub(super) fn opened(flags: &Open, opened: &Opened, at: &Addresses, access: &Access) {
    let state = opened.state();
    let (objects, bytes) = opened.archived_objects();
    let etcd = format!("http://{}", at.etcd);
    let s3 = format!("http{}://{}", at.certificate.as_ref().map_or("", |_| "s"), at.s3);
    // one that the user gave may be valid elsewhere, too
    let secret_key = Some(state.secret_key.as_str()).filter(|random| *random == access.secret_key);
    let revision = state.revision;
    let timeline = state.timeline;
    let time = state.at_ms.to_readable();
    let users = if flags.allow_other_users { "" } else { ", only for your user and root (see --allow-other-users)" };
    let mut text =
        format!("Revision {revision} of timeline {timeline} ({time}) is open.\n\n  etcd      {etcd}{users}\n");
    if let Some(root_path) = &state.root_path {
        text += &format!("  S3        {s3}, bucket {}, root path `{root_path}`\n", access.bucket);
        let shown_key = secret_key.unwrap_or("as you provided it");
        text += &format!("  keys      access key {}, secret key {shown_key}\n", access.access_key);
        let size = bytes.map_or("not checked yet".into(), byte_size);
        text += &format!("  objects   {objects} ({size}), read from the archive on demand\n");
    }
    if let Some(until_ms) = state.rows_until_ms {
        text +=
            &format!("  rows      up to {}; Milvus replays the rows that it had not flushed\n", until_ms.to_readable());
    }
    text += &describe_start_of_milvus(opened);
    if bytes.is_none() {
        text += "\nChecking whether the archive has all objects; the result will be printed here.";
    }
    text += "\nThe archive and the source are not changed. ";
    text += match flags.keep {
        Some(_) => "Press Ctrl-C to stop; run the same command to continue later.",
        None => "Ctrl-C stops and discards all writes; start with --keep DIR to keep them.",
    };
    let event = json!({
        "event": "opened", "revision": revision, "timeline": timeline, "at_ms": state.at_ms, "etcd": etcd, "s3": s3,
        "bucket": access.bucket, "root_path": state.root_path, "access_key": access.access_key,
        "secret_key": secret_key, "objects": objects, "bytes": bytes.unwrap_or(0), "is_checked": bytes.is_some(),
        "milvus": state.milvus,
        "lacks_objects": state.lacks_objects, "rows_until_ms": state.rows_until_ms, "directory": opened.path().to_string_lossy(),
    });
    print(flags, &event, &text);
}

fn describe_start_of_milvus(opened: &Opened) -> String {
    let state = opened.state();
    let start = if state.lacks_objects {
        format!("{LACKS_OBJECTS}\nTo use the other collections, start Milvus")
    } else {
        "Start Milvus".into()
    };
    let mut text = match (state.milvus.first(), &state.root_path) {
        (None, _) => String::new(),
        (Some(_), None) => {
            "\nThe archive has no objects, so no Milvus can run on it. Never start a Milvus with this store and the \
             live bucket:\nMilvus would delete newer objects.\n"
                .into()
        }
        (Some(milvus), Some(_)) => format!(
            "\n{start} {} with this command. If another Milvus runs on this host, also set PROXY_PORT and \
             METRICS_PORT:\n\n  (set -a; . {}; milvus run standalone)\n\nThe same settings as a Milvus configuration \
             file: {}\n",
            milvus.version,
            file(opened, "milvus.env"),
            file(opened, "user.yaml")
        ),
    };
    if let Some(milvus) = state.milvus.first().filter(|milvus| matches!(&*milvus.queue, "kafka" | "pulsar")) {
        text += &format!(
            "First set the address of an empty {} in these settings. Never use the source's message queue.\n",
            milvus.queue
        );
    }
    if let [first, _, ..] = &state.milvus[..] {
        text += &format!(
            "These settings are for the Milvus at `{}`; --milvus-root selects another instance.\n",
            printable(&first.root)
        );
    }
    text
}

pub(super) fn checked(flags: &Open, checked: &CheckedObjects) {
    let CheckedObjects { objects, bytes, lacks_objects, warnings } = checked;
    let text = match lacks_objects {
        true => format!(
            "\n{LACKS_OBJECTS}\n  {}\n  Next: use only the other collections, or open another point in time",
            warnings.join("\n  ")
        ),
        false => format!(
            "\nChecked: the archive's object index lists every object: {} ({}).",
            plural(*objects, "object"),
            byte_size(*bytes)
        ),
    };
    let event = json!({
        "event": "checked", "objects": objects, "bytes": bytes, "lacks_objects": lacks_objects, "warnings": warnings,
    });
    print(flags, &event, &text);
}

pub(super) fn independent(flags: &Open, opened: &Opened) {
    let bucket = opened.state().promoted_to.as_deref().unwrap_or_default();
    let text = format!(
        "\nAll objects are in {bucket}: the archive is no longer needed. New writes are copied there, too.\n  Next: to \
         use that bucket directly, stop Milvus, then press Ctrl-C here."
    );
    print(flags, &json!({"event": "promoted", "bucket": bucket}), &text);
}

/// `left`: for a promotion, the number and the size of the objects that only the archive has.
pub(super) fn closed(flags: &Open, opened: &Opened, left: Option<(u64, u64)>) {
    let bucket = opened.state().promoted_to.as_deref().unwrap_or_default();
    let directory = opened.path().display();
    let text = match left {
        Some((0, _)) if opened.state().lacks_objects => format!(
            "Stopped. {bucket} has all archived objects and all changes.\n{LACKS_OBJECTS}\n  Next: eyrie serve \
             --data-dir {}; then set that store and that bucket in Milvus's settings and in eyrie.yaml",
            file(opened, "store")
        ),
        Some((0, _)) => format!(
            "Stopped. {bucket} has all objects and changes.\nNext:\n  1. eyrie serve --data-dir {}\n  2. start \
             Milvus on that store and that bucket, with minio.rootPath `{}` and the message queue that it used \
             here\n  3. set the store and the bucket in eyrie.yaml, and start the backup",
            file(opened, "store"),
            opened.state().root_path.as_deref().unwrap_or_default()
        ),
        Some((objects, bytes)) => format!(
            "Stopped. {bucket} is still missing {} ({}), so do not use it yet. All writes are kept in \
             {directory}.\n  Next: run the same command again to continue.",
            plural(objects, "object"),
            byte_size(bytes)
        ),
        None if flags.keep.is_some() => {
            format!("Stopped. All writes are kept in {directory}; run the same command to continue.")
        }
        None => "Stopped. All writes were discarded.".into(),
    };
    let promoted = left.is_some_and(|(objects, _)| objects == 0);
    print(flags, &json!({"event": "closed", "kept": flags.keep.is_some(), "promoted": promoted}), &format!("\n{text}"));
}

fn file(opened: &Opened, name: &str) -> String {
    shell_word(opened.path().join(name).as_os_str().as_bytes())
}

fn print(flags: &Open, event: &Value, text: &str) {
    match flags.output {
        Output::Json => progress::json(event),
        Output::Text => output::line(text),
    }
}
