//! Roles and grants of the fake Milvus, with the refusals of Milvus 2.6.3.

use eyrie_api::milvus as pb;
use tonic::{Request, Status};

use super::aliases::refusal;
use super::{FakeMilvus, ok};

/// The privileges that it knows, besides `*`.
const PRIVILEGES: [&str; 2] = ["Query", "Search"];

/// Milvus looks for the user's privileges in the database of the header `dbname` (observed with 2.6.20).
pub(super) fn check_database_header<T>(request: &Request<T>, database: &str) -> Result<(), Status> {
    match request.metadata().get("dbname") {
        Some(header) if header == database => Ok(()),
        _ => Err(Status::permission_denied("permission deny in the `default` database")),
    }
}

impl FakeMilvus {
    /// Adds a database in which the user has no privileges.
    pub(crate) fn add_denied_database(&self, name: &str) {
        self.state.lock().unwrap().denied_database = Some(name.into());
    }

    /// Leaves a collection out of the list, as for a user without privileges on it.
    pub(crate) fn hide_collection(&self, name: &str) {
        self.state.lock().unwrap().hidden_collection = Some(name.into());
    }

    /// Gives a user the role `admin`.
    pub(crate) fn add_admin(&self, name: &str) {
        self.state.lock().unwrap().admins.push(pb::UserEntity { name: name.into() });
    }

    /// Replaces all roles by one with these privileges on all collections.
    pub(crate) fn set_role(&self, name: &str, privileges: &[&str]) {
        let role = pb::RoleEntity { name: name.into() };
        let grants = privileges.iter().map(|privilege| pb::GrantEntity {
            role: Some(role.clone()),
            object: Some(pb::ObjectEntity { name: "Collection".into() }),
            object_name: "*".into(),
            grantor: Some(pb::GrantorEntity {
                user: Some(pb::UserEntity { name: "root".into() }),
                privilege: Some(pb::PrivilegeEntity { name: (*privilege).into() }),
            }),
            db_name: "default".into(),
        });
        let rbac = pb::RbacMeta { grants: grants.collect(), roles: vec![role], ..Default::default() };
        self.state.lock().unwrap().rbac = rbac;
    }

    /// The granted privileges, sorted.
    pub(crate) fn privileges(&self) -> Vec<String> {
        let mut privileges: Vec<String> = self.state.lock().unwrap().rbac.grants.iter().map(privilege_of).collect();
        privileges.sort();
        privileges
    }

    /// Adds all roles and grants, or none.
    pub(super) fn restore_rbac_now(&self, more: pb::RbacMeta) -> pb::Status {
        if let Some(unknown) = more.grants.iter().map(privilege_of).find(|name| !PRIVILEGES.contains(&name.as_str())) {
            return refusal(&format!("privilege group [{unknown}] does not exist"));
        }
        let rbac = &mut self.state.lock().unwrap().rbac;
        rbac.roles.extend(more.roles);
        rbac.grants.extend(more.grants);
        ok()
    }

    /// The names of the objects of all grants.
    pub(crate) fn granted_objects(&self) -> Vec<String> {
        self.state.lock().unwrap().rbac.grants.iter().map(|grant| grant.object_name.clone()).collect()
    }

    /// Moves grants to another name, as a renaming does since 2.6.12.
    pub(crate) fn move_grants(&self, from: &str, to: &str) {
        let grants = &mut self.state.lock().unwrap().rbac.grants;
        grants.iter_mut().filter(|grant| grant.object_name == from).for_each(|grant| grant.object_name = to.into());
    }

    pub(super) fn operate_now(&self, request: pb::OperatePrivilegeRequest, has_login: bool) -> pb::Status {
        if !has_login {
            return refusal("fail to get authorization from the md");
        }
        let grant = request.entity.unwrap_or_default();
        let grants = &mut self.state.lock().unwrap().rbac.grants;
        grants.retain(|other| (&other.object_name, privilege_of(other)) != (&grant.object_name, privilege_of(&grant)));
        grants.extend((request.r#type == 0).then_some(grant));
        ok()
    }
}

fn privilege_of(grant: &pb::GrantEntity) -> String {
    grant.grantor.iter().flat_map(|grantor| &grantor.privilege).map(|privilege| privilege.name.clone()).collect()
}
