//! The keys and objects of a stopped Milvus 2.3 with local storage.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;

use crate::binaries::source_dir;
use crate::files::files;
use crate::store::Store;

#[path = "../../crates/milvus/formats/tests/common/escape.rs"]
mod escape;

use escape::unescape;

/// What the tests read of the value of a segment's key.
#[derive(Message)]
pub struct SegmentInfo {
    /// The ID of the segment.
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int32, tag = "6")]
    state: i32,
}

impl SegmentInfo {
    /// Whether Milvus has dropped or replaced the segment.
    pub fn is_dropped(&self) -> bool {
        const DROPPED: i32 = 6;
        self.state == DROPPED
    }
}

/// Puts what a real Milvus was seen to keep: its keys, and files of the length of its objects.
pub fn write(store: &Store, folder: &Path) -> Result<()> {
    let text = read_recording()?;
    let (keys, objects) = text.split_once("\nobjects\n").context("objects")?;
    let keys = keys.split_once("\nkeys\n").context("keys")?.1;
    let put = |line: &str| {
        let (key, value) = line.split_once(' ').unwrap_or((line, ""));
        let key = STANDARD.encode(unescape(key));
        let value = STANDARD.encode(unescape(value));
        format!("{{\"requestPut\":{{\"key\":\"{key}\",\"value\":\"{value}\"}}}}")
    };
    let lines: Vec<&str> = keys.lines().filter(|line| !line.is_empty()).collect();
    for some in lines.chunks(100) {
        let puts: Vec<String> = some.iter().map(|line| put(line)).collect();
        let body = format!("{{\"success\":[{}]}}", puts.join(","));
        let url = format!("http://{}/v3/kv/txn", store.endpoint());
        let mut curl = store.setup.place.command("curl");
        curl.args(["-sf", "-m", "20", "--data-binary", "@-", &url]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut curl = curl.spawn()?;
        curl.stdin.take().context("stdin of curl")?.write_all(body.as_bytes())?;
        let out = curl.wait_with_output()?;
        ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stdout));
    }
    for line in objects.lines().filter(|line| !line.is_empty()) {
        let (path, len) = line.split_once(' ').context("an object")?;
        let file = folder.join(path);
        std::fs::create_dir_all(file.parent().context("a folder")?)?;
        let bytes: Vec<u8> = (0..len.parse::<usize>()?).map(|at| (at * 31 + path.len()) as u8).collect();
        std::fs::write(file, bytes)?;
    }
    Ok(())
}

/// The files in a folder, without those of the recording's dropped segments, most of which a restore leaves out.
pub fn read_live_files(folder: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut live = files(folder)?;
    let text = read_recording()?;
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    for (_, value) in pairs.filter(|(key, _)| key.contains("/datacoord-meta/s/")) {
        let segment = SegmentInfo::decode(&unescape(value)[..])?;
        live.retain(|name, _| !segment.is_dropped() || !name.contains(&format!("/{}/", segment.id)));
    }
    Ok(live)
}

fn read_recording() -> Result<String> {
    Ok(std::fs::read_to_string(source_dir().join("../crates/milvus/formats/tests/golden/v2_3.txt"))?)
}
