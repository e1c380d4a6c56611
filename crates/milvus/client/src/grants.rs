//! Reads, gives and moves the grants on one collection.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_api::milvus as pb;
use eyrie_milvus_formats::grants::{Grant, OBJECT_TYPE};
use eyrie_milvus_formats::logical::CollectionName;

use crate::{Error, ErrorKind, Milvus, Result, Version};

/// The first release in which grants follow a collection to its new name.
pub const MOVES_GRANTS: Version = Version(2, 6, 12);
/// Milvus's numbers of the operations.
const GRANT: i32 = 0;
const REVOKE: i32 = 1;

/// Gives the grants whose roles exist. Returns what is left to do for those that Milvus has rejected.
///
/// # Errors
/// Milvus is unreachable.
#[boxed]
pub async fn give(milvus: &Milvus, collection: &CollectionName, grants: &BTreeSet<Grant>) -> Result<Vec<String>> {
    let mut left = Vec::new();
    for grant in grants {
        match operate(milvus, collection, grant, GRANT).await {
            Err(failure) if failure.kind.is_rejection() => {
                if !list_roles(milvus).await.is_ok_and(|roles| !roles.contains(&grant.role)) {
                    left.push(format!("grant {grant}: {}", failure.what()));
                }
            }
            given => given?,
        }
    }
    Ok(left)
}

/// The grants that name exactly this collection.
pub async fn list(milvus: &Milvus, collection: &CollectionName) -> Result<BTreeSet<Grant>> {
    let mut grants = BTreeSet::new();
    for name in list_roles(milvus).await? {
        let role = Some(pb::RoleEntity { name: name.clone() });
        let entity = pb::GrantEntity { role, db_name: collection.database.clone(), ..Default::default() };
        for found in milvus.select_grant(pb::SelectGrantRequest { entity: Some(entity) }).await?.entities {
            if found.object.is_some_and(|object| object.name == OBJECT_TYPE)
                && CollectionName::new(&found.db_name, &found.object_name) == *collection
                && let Some(privilege) = found.grantor.and_then(|grantor| grantor.privilege)
            {
                grants.insert(Grant { role: name.clone(), privilege: privilege.name });
            }
        }
    }
    Ok(grants)
}

/// Gives a replacement the grants of the live collection, so that it has them from the moment at which it gets the name.
pub async fn prepare_swap(milvus: &Milvus, live: &CollectionName, replacement: &CollectionName) -> Result<()> {
    if milvus.version() < MOVES_GRANTS {
        return Ok(());
    }
    let explain = |failure: Error| failure.context(format!("the users of {live} could lose their grants"));
    let grants = list(milvus, live).await.map_err(explain)?;

    // An interrupted run may have given some that were revoked since.
    for grant in list(milvus, replacement).await?.difference(&grants) {
        operate(milvus, replacement, grant, REVOKE).await?;
    }
    match give(milvus, replacement, &grants).await?.first() {
        Some(left) => Err(explain(Error::new(ErrorKind::Denied, format!("cannot {left}")))),
        None => Ok(()),
    }
}

/// Moves the grants that have followed a replaced collection back to its earlier name.
pub async fn finish_swap(milvus: &Milvus, replaced: &CollectionName, target: &CollectionName) -> Result<()> {
    let grants = match list(milvus, replaced).await {
        // Where that matters, `prepare_swap` has said so.
        Err(failure) if matches!(failure.kind, ErrorKind::Denied | ErrorKind::Unsupported) => return Ok(()),
        listed => listed?,
    };
    for grant in &grants {
        operate(milvus, target, grant, GRANT).await?;
        operate(milvus, replaced, grant, REVOKE).await?;
    }
    Ok(())
}

async fn list_roles(milvus: &Milvus) -> Result<Vec<String>> {
    let results = milvus.select_role(pb::SelectRoleRequest::default()).await?.results;
    Ok(results.into_iter().filter_map(|result| Some(result.role?.name)).collect())
}

async fn operate(milvus: &Milvus, collection: &CollectionName, grant: &Grant, operation: i32) -> Result<()> {
    let privilege = Some(pb::PrivilegeEntity { name: grant.privilege.clone() });
    let entity = pb::GrantEntity {
        role: Some(pb::RoleEntity { name: grant.role.clone() }),
        object: Some(pb::ObjectEntity { name: OBJECT_TYPE.into() }),
        object_name: collection.name.clone(),
        grantor: Some(pb::GrantorEntity { user: None, privilege }),
        db_name: collection.database.clone(),
    };
    let request = pb::OperatePrivilegeRequest { entity: Some(entity), r#type: operation };
    milvus.as_grantor().operate_privilege(request).await.map(drop)
}
