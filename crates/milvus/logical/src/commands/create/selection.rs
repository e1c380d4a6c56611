//! Selects the databases and collections to back up.

use eyrie_api::milvus as pb;
use eyrie_milvus_client::{Milvus, Version};
use eyrie_milvus_formats::logical::{CollectionName, Filter};
use eyrie_object_storage::progress::Reporter;

use crate::{Error, ErrorKind, Result};

const CHECK_NAMES: &str = "check the names, or omit --filter to back up everything";

/// Selected databases, selected collections and, separately, external collections, whose rows are not in Milvus.
pub(super) async fn wanted(
    milvus: &Milvus,
    filter: &Filter,
) -> Result<(Vec<String>, Vec<CollectionName>, Vec<CollectionName>)> {
    let databases = milvus.databases().await?;
    let unknown: Vec<&str> = filter.databases().filter(|name| !databases.iter().any(|known| known == name)).collect();
    if !unknown.is_empty() {
        let what = format!("Milvus has no database {}; it has {}", unknown.join(", "), databases.join(", "));
        return Err(Error::new(ErrorKind::NotFound, what).advise(CHECK_NAMES));
    }
    let mut collections = Vec::new();
    let databases: Vec<String> = databases.into_iter().filter(|database| filter.has_database(database)).collect();
    for database in &databases {
        let shown = milvus.list_collections(database).await?;
        let names = shown.collection_names.iter().map(|name| CollectionName::new(database, name));
        collections.extend(names.filter(|name| filter.has(name)));
    }
    let missing: Vec<String> =
        filter.named().filter(|name| !collections.contains(name)).map(|name| name.to_string()).collect();
    if !missing.is_empty() {
        let what = format!("Milvus has no collection {}", missing.join(", "));
        let next =
            format!("{CHECK_NAMES}. An alias does not count, nor a collection on which milvus.user has no privilege");
        return Err(Error::new(ErrorKind::NotFound, what).advise(next));
    }
    collections.sort();
    let mut external = Vec::new();
    if milvus.version() >= EXTERNAL_COLLECTIONS {
        for name in &collections {
            if is_external(milvus, name).await? {
                external.push(name.clone());
            }
        }
        collections.retain(|name| !external.contains(name));
    }
    Ok((databases, collections, external))
}

/// Warns if the filter may select collections that Milvus does not list for this user.
pub(super) async fn warn_of_hidden_collections(
    milvus: &Milvus,
    user: Option<&str>,
    filter: &Filter,
    reporter: &Reporter,
) {
    let Some(user) = user.filter(|user| *user != "root" && filter.has_wildcard()) else { return };

    // Milvus answers this for every admin, so a refusal also means that the user is none.
    let role = Some(pb::RoleEntity { name: "admin".into() });
    let selected = milvus.select_role(pb::SelectRoleRequest { role, include_user_info: true }).await;
    let mut admins = selected.iter().flat_map(|selected| &selected.results).flat_map(|result| &result.users);

    if !admins.any(|admin| admin.name == user) {
        reporter.warn(format!(
            "collections may be left out: Milvus hides the collections on which the user {user} has no privilege. To \
             be sure, give {user} the role admin, or name each collection with --filter"
        ));
    }
}

/// First version with external collections.
const EXTERNAL_COLLECTIONS: Version = Version(3, 0, 0);

async fn is_external(milvus: &Milvus, name: &CollectionName) -> Result<bool> {
    match milvus.collection(name).await {
        Ok(described) => Ok(!eyrie_milvus_client::schema::read(&described)?.external_source.is_empty()),
        // Dropped since it was listed; the backup of the collection reports it.
        Err(failure) if failure.kind == ErrorKind::NotFound => Ok(false),
        Err(failure) => Err(failure),
    }
}
