//! Names the collections for which a command would fail or be unverified, while they still exist.

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::config::Config;
use eyrie_catalog::assessment::Finding;
use eyrie_milvus_formats::catalog::{CatalogReader, ImportObstacle};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::{Catalog, Doubt, Roots};
use eyrie_restore::live::names::find_roots;
use eyrie_source::etcd::Source;
use eyrie_text::{ArchiveFlags, advice, command, command_name, printable};

use super::ShownWarning;
use crate::limits::STORE_READ_LIMIT;

/// The collections that one warning names; the others are counted.
const NAMES_SHOWN_MAX: usize = 5;

/// What the keys of Milvus say about its collections.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    /// One for each reason why collections are not understood.
    pub findings: Vec<Finding>,
    /// One for each reason why collections can only be restored with the whole Milvus.
    pub warnings: Vec<ShownWarning>,
    /// Whether all keys were read.
    pub is_complete: bool,
}

/// Reads the Milvus instances of an archive from the store.
#[boxed]
pub(crate) async fn find_obstacles(config: &Config, archive: &eyrie_catalog::Catalog) -> Obstacles {
    let mut is_complete = true;
    let mut findings = Vec::new();
    let mut warnings = Vec::new();
    for roots in &find_roots(config, archive) {
        let mut reader = CatalogReader::new(roots);
        let read = tokio::time::timeout(STORE_READ_LIMIT, read_keys(config, roots, &mut reader)).await;
        let catalog = reader.finish();
        findings.extend(find_doubts(&catalog));
        warnings.extend(describe(&catalog, &config.caller.flags));
        let is_read = matches!(read, Ok(Ok(())));
        is_complete &= is_read;
        if !is_read && !catalog.collections.is_empty() {
            warnings.push(ShownWarning {
                sentence: "not all keys of Milvus could be read in time to check whether Eyrie understands them".into(),
                next: advice!("after each upgrade of Milvus, run `{}`", command!("drill")).on(&config.caller.flags),
            });
        }
    }
    Obstacles { findings, warnings, is_complete }
}

/// Reads the schemas first, and the keys of logs, which are most of all keys, last.
async fn read_keys(config: &Config, roots: &Roots, reader: &mut CatalogReader<'_>) -> Result<()> {
    const RANGES: [(&str, &str); 6] = [
        ("root-coord/", "root-coord0"),
        ("datacoord-meta/deltalog0", "datacoord-meta/statslog/"),
        ("datacoord-meta/statslog0", "root-coord/"),
        ("root-coord0", "~"),
        ("", "datacoord-meta/deltalog0"),
        ("datacoord-meta/statslog/", "datacoord-meta/statslog0"),
    ];
    let source = Source::connect(&config.source()?).await?;
    for (first, end) in RANGES {
        let [first, end] = [first, end].map(|key| format!("{}/{}/{key}", roots.root, roots.meta));
        source.pairs_between(first.as_bytes(), end.as_bytes(), |pair| reader.add(&pair.key, &pair.value)).await?;
    }
    Ok(())
}

fn name_all(catalog: &Catalog, ids: &[CollectionId]) -> String {
    let mut names: Vec<String> = ids.iter().take(NAMES_SHOWN_MAX).map(|id| printable(catalog.name_of(*id))).collect();
    if ids.len() > NAMES_SHOWN_MAX {
        names.push(format!("and {} more", ids.len() - NAMES_SHOWN_MAX));
    }
    names.join(", ")
}

fn find_doubts(catalog: &Catalog) -> Vec<Finding> {
    let describe = |(doubt, ids): (&Doubt, Vec<_>)| {
        format!(
            "`undo` refuses to change {}, and `{}`, `recover`, `export` and drills cannot verify the rows: {}",
            name_all(catalog, &ids),
            command_name!("restore"),
            doubt.to_sentence()
        )
    };
    catalog.doubts_of_existing().by_reason().into_iter().map(describe).map(Finding::NotUnderstood).collect()
}

fn describe(catalog: &Catalog, flags: &ArchiveFlags) -> Vec<ShownWarning> {
    let describe_one = |(obstacle, ids): (ImportObstacle, Vec<_>)| {
        let names = name_all(catalog, &ids);
        let restore = command_name!("restore");
        let sentence = format!("`{restore} --collection` and `undo` cannot bring back the rows of {names}: {obstacle}");
        let next = advice!("after a mistake, use `{}`, or docs/runbooks/collection-dropped.md", command!("recover"));
        ShownWarning { sentence, next: next.on(flags) }
    };
    catalog.list_import_obstacles().into_iter().map(describe_one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_field(number: u8, content: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, u8::try_from(content.len()).unwrap()], content].concat()
    }

    #[test]
    fn only_the_collections_that_cannot_be_imported_are_named() {
        let collection = |name: &str, source: &str| {
            encode_field(2, &[encode_field(1, name.as_bytes()), encode_field(11, source.as_bytes())].concat())
        };
        let field_of_type = |data_type: u8| vec![5 << 3, data_type];
        let pairs = [
            ("database/collection-info/1/100", collection("birds", "")),
            ("fields/100/100", field_of_type(101)),
            ("database/collection-info/1/200", collection("lake", "s3://lake/birds")),
            ("database/collection-info/1/300", collection("molecules", "")),
            ("fields/300/100", field_of_type(27)),
        ];
        let pairs = pairs.map(|(key, value)| (format!("by-dev/meta/root-coord/{key}").into_bytes(), value));

        let catalog = Catalog::read(&Roots::new("by-dev"), pairs);
        let mut sentences: Vec<String> =
            describe(&catalog, ArchiveFlags::NONE).into_iter().map(|warning| warning.sentence).collect();
        sentences.extend(find_doubts(&catalog).iter().map(crate::assessment::describe));

        let named = |name: &str| sentences.iter().filter(|sentence| sentence.contains(name)).count();
        assert_eq!([named("default.birds"), named("default.lake"), named("default.molecules")], [0, 1, 1]);
    }
}
