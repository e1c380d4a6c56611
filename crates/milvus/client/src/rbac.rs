//! Users, roles and grants.
//!
//! Milvus 2.4.11 and newer export everything at once, including password hashes. Older versions return roles and grants
//! one by one and no passwords: users are listed by name, and get their roles back after they were created again.

use std::collections::BTreeSet;

use eyrie_api::milvus as pb;
use eyrie_milvus_formats::logical::meta::{Grant, Named, RbacMeta, UserInfo};
use eyrie_object_storage::progress::Reporter;

use crate::schema;
use crate::{Error, ErrorKind, Milvus, Result, Version};

/// First version that exports everything at once.
const AT_ONCE: Version = Version(2, 4, 11);
/// The privilege that stands for all. Milvus 2.6.3 exports it, but refuses it in `RestoreRBAC`.
const ANY_PRIVILEGE: &str = "*";

/// Reads all users, roles and grants; warns about what Milvus does not return.
///
/// # Errors
/// Milvus is unreachable, or the user lacks permissions.
pub async fn read(milvus: &Milvus, reporter: &Reporter) -> Result<RbacMeta> {
    if milvus.version() >= AT_ONCE {
        return read_at_once(milvus).await;
    }
    let rbac = one_by_one(milvus).await?;
    let others = rbac.users.iter().filter(|user| user.user != "root").count();
    if others > 0 {
        reporter.warn(format!(
            "Milvus {} does not return passwords: {others} users are backed up with their roles, but without passwords",
            milvus.version()
        ));
    }
    Ok(rbac)
}

/// Reads all users, roles and grants of a Milvus that exports them at once.
pub async fn read_at_once(milvus: &Milvus) -> Result<RbacMeta> {
    Ok(milvus.backup_rbac(pb::BackupRbacRequest {}).await?.rbac_meta.map(schema::rbac).unwrap_or_default())
}

async fn one_by_one(milvus: &Milvus) -> Result<RbacMeta> {
    let users = milvus.list_cred_users(pb::ListCredUsersRequest {}).await?.usernames;
    let all = pb::SelectRoleRequest { role: None, include_user_info: true };
    let results = milvus.select_role(all).await?.results;
    let databases = milvus.list_databases(pb::ListDatabasesRequest {}).await;
    let databases = match databases {
        Ok(answer) => answer.db_names,
        Err(failure) if failure.kind == ErrorKind::Unsupported => vec![String::new()],
        Err(failure) => return Err(failure),
    };
    let mut rbac = RbacMeta::default();
    for role in results.iter().filter_map(|result| result.role.clone()) {
        for database in &databases {
            let entity = pb::GrantEntity { role: Some(role.clone()), db_name: database.clone(), ..Default::default() };
            let asked = pb::SelectGrantRequest { entity: Some(entity) };
            for found in milvus.select_grant(asked).await?.entities.into_iter().map(schema::grant) {
                if !rbac.grants.contains(&found) {
                    rbac.grants.push(found);
                }
            }
        }
        rbac.roles.push(Named { name: role.name });
    }
    rbac.users = users
        .into_iter()
        .map(|user| {
            let has = |result: &&pb::RoleResult| result.users.iter().any(|other| other.name == user);
            let roles = results.iter().filter(has).filter_map(|result| result.role.clone());
            UserInfo {
                roles: roles.map(|role| Named { name: role.name }).collect(),
                user: user.clone(),
                ..UserInfo::default()
            }
        })
        .collect();
    Ok(rbac)
}

/// Adds what is missing, and warns about users that can't be added. A refused grant does not stop the others.
///
/// # Errors
/// Milvus is unreachable or rejects the request.
pub async fn restore(milvus: &Milvus, wanted: &RbacMeta, reporter: &Reporter) -> Result<()> {
    let there = if milvus.version() >= AT_ONCE { read_at_once(milvus).await? } else { one_by_one(milvus).await? };
    let mut missing = RbacMeta { users: wanted.users.clone(), ..missing(wanted, &there) };
    let known: BTreeSet<&str> = there.users.iter().map(|user| user.user.as_str()).collect();
    let (mut old, new): (Vec<UserInfo>, Vec<UserInfo>) =
        missing.users.into_iter().partition(|user| known.contains(user.user.as_str()));
    let (hashed, lost): (Vec<UserInfo>, Vec<UserInfo>) =
        new.into_iter().partition(|user| !user.password.is_empty() && milvus.version() >= AT_ONCE);
    missing.users = hashed;
    if !lost.is_empty() {
        let names: Vec<&str> = lost.iter().map(|user| user.user.as_str()).collect();
        reporter.warn(format!(
            "users not created, because the backup has no password that this Milvus accepts: {}. Create these users \
             with new passwords, then restore again with --rbac to assign their roles",
            names.join(", ")
        ));
    }
    reporter.info(format!(
        "adding what is missing (users: {}, roles: {}, grants: {}); existing ones are kept",
        missing.users.len(),
        missing.roles.len(),
        missing.grants.len()
    ));

    let grants = std::mem::take(&mut missing.grants);
    if milvus.version() >= AT_ONCE {
        restore_in_bulk(milvus, &missing).await?;
    } else {
        for role in &missing.roles {
            let entity = Some(pb::RoleEntity { name: role.name.clone() });
            let made = milvus.create_role(pb::CreateRoleRequest { entity }).await;
            made.map_err(|failure| failure.context(format!("role {}", role.name)))?;
        }
    }

    // Existing users keep their settings and get missing roles.
    for user in &mut old {
        let has = there.users.iter().find(|other| other.user == user.user);
        user.roles.retain(|role| !has.is_some_and(|has| has.roles.contains(role)));
        for role in &user.roles {
            let username = user.user.clone();
            let role_name = role.name.clone();
            let given = milvus.operate_user_role(pb::OperateUserRoleRequest { username, role_name, r#type: 0 }).await;
            given.map_err(|failure| failure.context(format!("role {} of {}", role.name, user.user)))?;
        }
    }
    restore_grants(milvus, grants).await
}

/// Makes all grants that Milvus accepts, and reports the others in one error.
async fn restore_grants(milvus: &Milvus, grants: Vec<Grant>) -> Result<()> {
    let is_for_bulk = |grant: &Grant| milvus.version() >= AT_ONCE && privilege_of(grant) != ANY_PRIVILEGE;
    let only = |grants: Vec<Grant>| RbacMeta { grants, ..RbacMeta::default() };
    let (for_bulk, mut single): (Vec<Grant>, Vec<Grant>) = grants.into_iter().partition(is_for_bulk);

    // Milvus takes back all grants of a request if it refuses one.
    let for_bulk = only(for_bulk);
    match restore_in_bulk(milvus, &for_bulk).await {
        Err(failure) if failure.kind == ErrorKind::Refused => single.extend(for_bulk.grants),
        result => result?,
    }

    let mut refusals = Vec::new();
    for grant in single {
        let role = grant.role.as_ref().map_or("", |role| &role.name);
        let name = format!("{} on {} for the role {role}", privilege_of(&grant), grant.object_name);
        let result = if is_for_bulk(&grant) {
            restore_in_bulk(milvus, &only(vec![grant])).await
        } else {
            let request = pb::OperatePrivilegeRequest { entity: Some(schema::grant_back(&grant)), r#type: 0 };
            milvus.as_grantor().operate_privilege(request).await.map(drop)
        };
        match result {
            Err(failure) if failure.kind == ErrorKind::Refused => refusals.push(format!("{name}: {}", failure.what())),
            result => result?,
        }
    }

    if refusals.is_empty() {
        return Ok(());
    }
    let what = format!("these grants are missing: {}", refusals.join("; "));
    Err(Error::new(ErrorKind::Refused, what).advise("grant the privileges that you need manually"))
}

async fn restore_in_bulk(milvus: &Milvus, rbac: &RbacMeta) -> Result<()> {
    if *rbac != RbacMeta::default() {
        milvus.restore_rbac(pb::RestoreRbacRequest { rbac_meta: Some(schema::rbac_back(rbac)) }).await?;
    }
    Ok(())
}

fn privilege_of(grant: &Grant) -> &str {
    grant.grantor.as_ref().and_then(|grantor| grantor.privilege.as_ref()).map_or("", |privilege| &privilege.name)
}

/// The part of `wanted` that is not in `there`.
pub fn missing(wanted: &RbacMeta, there: &RbacMeta) -> RbacMeta {
    let mut missing = wanted.clone();
    missing.users.retain(|user| !there.users.iter().any(|other| other.user == user.user));
    missing.roles.retain(|role| !there.roles.contains(role));
    missing.grants.retain(|grant| !there.grants.iter().any(|other| is_same(grant, other)));
    missing.privilege_groups.retain(|group| !there.privilege_groups.iter().any(|o| o.group_name == group.group_name));
    missing
}

/// Whether two grants are equal, ignoring the grantor.
fn is_same(one: &Grant, other: &Grant) -> bool {
    (&one.role, &one.object, &one.object_name, &one.db_name, privilege_of(one))
        == (&other.role, &other.object, &other.object_name, &other.db_name, privilege_of(other))
}
