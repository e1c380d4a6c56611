//! Names the parts of a Milvus that Eyrie knows only from their source, and has never run with, or knows to be faulty.

use eyrie_archive::Result;
use eyrie_archive::config::Config;
use eyrie_milvus_formats::local_storage::{STATISTICS_FAULT, STATISTICS_REMEDY};
use eyrie_milvus_formats::{Catalog, Key, ReleaseFault, Roots};
use eyrie_source::etcd::Source;
use eyrie_text::{ArchiveFlags, command, printable};

/// The releases of this line that were run.
const TESTED_RELEASES_OF_3_0: [&str; 2] = ["3.0.0", "3.0.8"];
/// The keys that show these parts, below the prefix of Milvus's metadata.
const PREFIXES: [&str; 4] =
    ["session/version", "root-coord/database/db-info/", "root-coord/database/collection-info/", "field-index/"];

type Pair = (Vec<u8>, Vec<u8>);

/// Warnings, if the Milvus at `roots` has such parts.
pub(super) async fn warn_of_parts(config: &Config, roots: &Roots) -> Result<Vec<String>> {
    let source = Source::connect(&config.source()?).await?;
    let mut pairs = Vec::new();
    for prefix in PREFIXES {
        let prefix = format!("{}/{}/{prefix}", roots.root, roots.meta);
        source.pairs_now(prefix.as_bytes(), |pair| pairs.push((pair.key.to_vec(), pair.value.to_vec()))).await?;
    }

    let parts = list_untested_parts(roots, &pairs);
    let untested = (!parts.is_empty()).then(|| {
        format!(
            "Eyrie has not been tested with {}. Test a restore with your own Milvus: {drill}",
            parts.join(", or with "),
            drill = command!("drill --milvus COMMAND").on(ArchiveFlags::NONE)
        )
    });
    let is_local = config.milvus.as_ref().is_some_and(|milvus| milvus.objects_at().is_folder());
    Ok(untested.into_iter().chain(warn_of_statistics(&read_release(roots, &pairs), is_local)).collect())
}

fn read_release(roots: &Roots, pairs: &[Pair]) -> String {
    let stored = pairs.iter().find(|(key, _)| matches!(Key::parse(roots, key), Ok(Key::Release)));
    stored.map(|(_, value)| String::from_utf8_lossy(value).into_owned()).unwrap_or_default()
}

fn warn_of_statistics(release: &str, is_local: bool) -> Option<String> {
    let is_affected =
        is_local && release.starts_with('3') && ReleaseFault::MissesLocalStatistics.may_affect_version(release);
    is_affected.then(|| {
        format!("{STATISTICS_FAULT}, so a collection with them fails after any restart of Milvus. {STATISTICS_REMEDY}")
    })
}

fn list_untested_parts(roots: &Roots, pairs: &[Pair]) -> Vec<String> {
    let mut parts = Vec::new();
    let release = read_release(roots, pairs);
    if release.starts_with("3.0.") && !TESTED_RELEASES_OF_3_0.contains(&release.as_str()) {
        parts.push(format!("Milvus {}", printable(release.as_bytes())));
    }

    let catalog = Catalog::read(roots, pairs.iter().map(|(key, value)| (key, value)));
    let mut indexes = catalog.collections.values().flat_map(|collection| collection.indexes.values());
    let features = [
        (indexes.any(|index| index.kind == "DISKANN"), "DiskANN indexes"),
        (catalog.collections.values().any(|collection| collection.external.is_some()), "external collections"),
        (!catalog.encrypted.is_empty(), "encrypted databases"),
    ];
    parts.extend(features.into_iter().filter(|(is_used, _)| *is_used).map(|(_, name)| name.to_owned()));
    parts
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::{assert_says, phrase};

    use super::*;

    /// A protobuf field with bytes.
    fn encode_field(number: u8, content: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, u8::try_from(content.len()).unwrap()], content].concat()
    }

    fn list_parts(release: &str, index_type: &str, external_source: &str) -> Vec<String> {
        let parameter = [encode_field(1, b"index_type"), encode_field(2, index_type.as_bytes())].concat();
        let pairs = [
            ("session/version", release.as_bytes().to_vec()),
            ("field-index/100/7", encode_field(1, &encode_field(6, &parameter))),
            (
                "root-coord/database/collection-info/1/100",
                encode_field(2, &encode_field(11, external_source.as_bytes())),
            ),
        ];
        let pairs = pairs.map(|(key, value)| (format!("by-dev/meta/{key}").into_bytes(), value));
        list_untested_parts(&Roots::new("by-dev"), &pairs)
    }

    #[test]
    fn only_local_storage_on_the_faulty_release_gets_a_warning_of_statistics() {
        for release in ["3.0.0", "3.0.0-beta"] {
            assert!(warn_of_statistics(release, true).unwrap().contains("common.enabledJSONShredding: false"));
        }
        for (release, is_local) in [("3.0.0", false), ("2.6.20", true), ("3.0.2", true), ("", true)] {
            assert_eq!(warn_of_statistics(release, is_local), None, "{release}");
        }
    }

    #[test]
    fn only_parts_that_were_never_run_are_named() {
        assert!(["2.6.20", "3.0.0", "3.0.8"].iter().all(|release| list_parts(release, "HNSW", "").is_empty()));

        let parts = list_parts("3.0.2", "DISKANN", "s3://lake/birds");
        assert_says!(parts[0], "release", "3.0.2");
        assert_says!(parts[1], "diskann");
        assert_says!(parts[2], "external_collections");
        assert_eq!(parts, [phrase!("release", "3.0.2"), phrase!("diskann"), phrase!("external_collections")]);
    }
}
