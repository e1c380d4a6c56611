//! A hand-built snapshot of Milvus 3.0 that can name any file, such as a missing one: a JSON file, and a bare Avro
//! record for each segment (format 4). `milvus_3.rs` uses recorded ones.

use super::manifest::Avro;

/// A segment file with one log of rows.
pub(crate) struct SegmentFile<'a> {
    pub(crate) id: i64,
    pub(crate) storage_version: i64,
    /// The full path of the log.
    pub(crate) log: &'a str,
}

/// Encoding of Avro arrays.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Lists {
    /// With the size in bytes first, as Milvus does.
    Sized,
    /// Without the size.
    Plain,
}

impl SegmentFile<'_> {
    pub(crate) fn encode(&self, lists: Lists) -> Vec<u8> {
        let mut out = Avro::default();
        [self.id, 101, 2].into_iter().for_each(|number| out.long(number));
        out.text("by-dev-rootcoord-dml_0_100v0");
        out.long(10);
        for _ in ["start_position", "dml_position"] {
            ["by-dev-rootcoord-dml_0", "id", ""].into_iter().for_each(|text| out.text(text));
            out.long(9);
        }
        out.long(self.storage_version);
        out.0.push(1);
        out.long(0);
        let mut logs = Avro::default();
        logs.long(0);
        logs.none();
        logs.text("parquet");
        let mut log = Avro::default();
        [10, 1, 2].into_iter().for_each(|number| log.long(number));
        log.text(self.log);
        [70, 7, 90].into_iter().for_each(|number| log.long(number));
        logs.one(lists, &log);
        out.one(lists, &logs);
        // deletes, two kinds of statistics, three kinds of indexes
        (0..6).for_each(|_| out.none());
        out.0
    }
}

impl Avro {
    fn one(&mut self, lists: Lists, item: &Avro) {
        if lists == Lists::Sized {
            self.long(-1);
            self.long(item.0.len() as i64);
        } else {
            self.long(1);
        }
        self.0.extend(&item.0);
        self.none();
    }
}

/// The JSON of snapshot 7 of collection 100 with these segments; `manifest` is that of the first.
pub(crate) fn description(root: &str, segments: &[i64], manifest: &str) -> String {
    let top = format!("{root}/snapshots/100");
    let files: Vec<String> = segments.iter().map(|id| format!("{top}/manifests/7/{id}.avro")).collect();
    let ids: Vec<String> = segments.iter().map(i64::to_string).collect();
    let manifests = [serde_json::json!({"segment_id": ids[0], "manifest": manifest})];
    serde_json::json!({
        "format_version": 4,
        "snapshot_info": {"name": "nightly", "id": "7", "s3_location": format!("{top}/metadata/7.json")},
        "segment_ids": ids, "manifest_list": files, "storagev2_manifest_list": manifests,
    })
    .to_string()
}
