//! Names the collections that only a recovery of the whole Milvus can bring back, while they still exist.

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::config::Config;
use eyrie_milvus_formats::catalog::ImportObstacle;
use eyrie_milvus_formats::{Catalog, Roots};
use eyrie_source::etcd::Source;
use eyrie_text::{advice, command, command_name, printable};

use super::ShownWarning;
use crate::limits::STORE_READ_LIMIT;

/// The keys of databases, collections and fields, below the prefix of Milvus's metadata.
const PREFIXES: [&str; 3] =
    ["root-coord/database/db-info/", "root-coord/database/collection-info/", "root-coord/fields/"];
/// The collections that one warning names; the others are counted.
const NAMES_SHOWN_MAX: usize = 5;

/// One warning for each kind of obstacle in the Milvus instances at these root paths. A store that cannot be read gives
/// none, since that is a finding of its own.
#[boxed]
pub async fn warn_of_obstacles(config: &Config, roots: &[Roots]) -> Vec<ShownWarning> {
    let mut warnings = Vec::new();
    for roots in roots {
        if let Ok(Ok(catalog)) = tokio::time::timeout(STORE_READ_LIMIT, read_schemas(config, roots)).await {
            warnings.extend(describe(&catalog));
        }
    }
    warnings
}

async fn read_schemas(config: &Config, roots: &Roots) -> Result<Catalog> {
    let source = Source::connect(&config.source()?).await?;
    let mut pairs = Vec::new();
    for prefix in PREFIXES {
        let prefix = format!("{}/{}/{prefix}", roots.root, roots.meta);
        source.pairs_now(prefix.as_bytes(), |pair| pairs.push((pair.key.to_vec(), pair.value.to_vec()))).await?;
    }
    Ok(Catalog::read(roots, pairs))
}

fn describe(catalog: &Catalog) -> Vec<ShownWarning> {
    let describe_one = |(obstacle, ids): (ImportObstacle, Vec<_>)| {
        let mut names: Vec<String> =
            ids.iter().take(NAMES_SHOWN_MAX).map(|id| printable(catalog.name_of(*id))).collect();
        if ids.len() > NAMES_SHOWN_MAX {
            names.push(format!("and {} more", ids.len() - NAMES_SHOWN_MAX));
        }
        let sentence = format!(
            "`{} --collection` and `undo` cannot bring back the rows of {}: {obstacle}",
            command_name!("restore"),
            names.join(", ")
        );
        let next = advice!("after a mistake, use `{}`, or docs/runbooks/collection-dropped.md", command!("recover"));
        ShownWarning { sentence, next: next.to_string() }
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

        let warnings = describe(&Catalog::read(&Roots::new("by-dev"), pairs));

        let named = |name: &str| warnings.iter().filter(|warning| warning.sentence.contains(name)).count();
        assert_eq!([named("default.birds"), named("default.lake"), named("default.molecules")], [0, 1, 1]);
    }
}
