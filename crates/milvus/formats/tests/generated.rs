//! Checks that the committed code matches `proto/`. `EYRIE_BLESS=1` regenerates it.

use std::fs;
use std::path::Path;

#[test]
#[allow(clippy::disallowed_methods, reason = "only the crate itself must not open files")]
fn generated_code_is_up_to_date() {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let dir = tempfile::tempdir().unwrap();
    let descriptors = protox::compile(["meta.proto"], [crate_dir.join("proto")]).unwrap();
    let mut config = prost_build::Config::new();
    config
        .type_attribute(".", "#[derive(serde::Serialize)]")
        .btree_map(["."])
        .out_dir(dir.path())
        .compile_fds(descriptors)
        .unwrap();
    let new = dir.path().join("meta.rs");
    let committed = crate_dir.join("src/generated/meta.rs");
    if std::env::var_os("EYRIE_BLESS").is_some() {
        fs::copy(&new, &committed).unwrap();
    }
    let same = fs::read(new).unwrap() == fs::read(committed).unwrap();
    assert!(same, "meta.rs is outdated: EYRIE_BLESS=1 cargo test -p eyrie-milvus-formats generated::");
}
