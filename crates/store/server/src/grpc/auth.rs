//! Service `Auth`: users, roles, permissions and login.
//!
//! Calls are authorized before they reach the service, and again when a change is applied. Only hashes of passwords are
//! passed on.

use eyrie_api::{authpb, pb};
use eyrie_state::{Access, Auth, AuthChange, Author, Command, Permission, RequestError, Revision};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Response, Status};

use crate::auth::password::decode_hash;
use crate::errors::ServeError;
use crate::store::Store;

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct AuthService {
    pub(crate) store: Store,
}

type ServiceResult<T> = Result<Response<T>, Status>;
type Header = Option<pb::ResponseHeader>;

impl AuthService {
    /// Proposes a change. If another change is applied first, the state rejects this one without effect; it is then
    /// authorized and proposed again.
    async fn change(&self, change: AuthChange) -> Result<Header, ServeError> {
        let deadline = Instant::now() + self.store.request_timeout();
        let in_flight = self.store.shared().authenticator.change_in_flight.lock();
        let _in_flight = timeout_at(deadline, in_flight).await.map_err(|_| ServeError::Timeout)?;

        let command = Command::Auth(change);
        loop {
            // A rejection of the token itself is final.
            self.store.permit(&command)?;
            match self.store.propose_without_quota(command.clone()).await {
                Err(ServeError::Refused(RequestError::AuthOldRevision)) if Instant::now() < deadline => {}
                outcome => return Ok(Some(self.store.header(outcome?.0))),
            }
        }
    }

    /// Reads users and roles linearizably.
    async fn read<R>(
        &self,
        read: impl FnOnce(&Auth, &Author) -> Result<R, RequestError>,
    ) -> Result<(Header, R), ServeError> {
        self.store.linearize().await?;
        let (revision, result) = self.store.read(|state| {
            let author = self.store.author(state)?;
            Ok::<(Revision, R), ServeError>((state.revision(), read(state.auth(), &author)?))
        })?;
        Ok((Some(self.store.header(revision)), result))
    }

    /// The hash to store for a request with these fields. The password wins, as in etcd.
    async fn password_hash(&self, password: String, hashed_password: &str) -> Result<String, ServeError> {
        if password.is_empty() && !hashed_password.is_empty() {
            return decode_hash(hashed_password);
        }
        self.store.shared().authenticator.passwords.hash(password).await
    }
}

fn root(auth: &Auth, author: &Author) -> Result<(), RequestError> {
    auth.context(author)?.root()
}

/// Permits root, and the user whom `is_permitted` accepts.
fn root_or(auth: &Auth, author: &Author, is_permitted: impl FnOnce(&str) -> bool) -> Result<(), RequestError> {
    match (auth.context(author)?.root(), author) {
        (Err(RequestError::PermissionDenied), Author::User { name, .. }) if is_permitted(name) => Ok(()),
        (result, _) => result,
    }
}

#[tonic::async_trait]
impl pb::auth_server::Auth for AuthService {
    async fn auth_enable(&self, _: Request<pb::AuthEnableRequest>) -> ServiceResult<pb::AuthEnableResponse> {
        Ok(Response::new(pb::AuthEnableResponse { header: self.change(AuthChange::Enable).await? }))
    }

    async fn auth_disable(&self, _: Request<pb::AuthDisableRequest>) -> ServiceResult<pb::AuthDisableResponse> {
        Ok(Response::new(pb::AuthDisableResponse { header: self.change(AuthChange::Disable).await? }))
    }

    async fn auth_status(&self, _: Request<pb::AuthStatusRequest>) -> ServiceResult<pb::AuthStatusResponse> {
        self.store.linearize().await?;
        // Authorized by the table of methods: whether it needs a user depends on the release.
        let (revision, enabled, auth_revision) = self.store.read(|state| {
            let auth = state.auth();
            (state.revision(), auth.enabled(), auth.revision().0)
        });
        let header = Some(self.store.header(revision));
        Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision }))
    }

    async fn authenticate(&self, request: Request<pb::AuthenticateRequest>) -> ServiceResult<pb::AuthenticateResponse> {
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let token = self.store.shared().authenticator.log_in(&self.store, &name, &password).await?;
        let header = Some(self.store.header(self.store.revision()));
        Ok(Response::new(pb::AuthenticateResponse { header, token }))
    }

    async fn user_add(&self, request: Request<pb::AuthUserAddRequest>) -> ServiceResult<pb::AuthUserAddResponse> {
        let pb::AuthUserAddRequest { name, password, options, hashed_password } = request.into_inner();
        if name.is_empty() {
            return Err(ServeError::from(RequestError::UserEmpty).into());
        }
        let no_password = options.is_some_and(|options| options.no_password);
        let password_hash =
            if no_password { String::new() } else { self.password_hash(password, &hashed_password).await? };
        let header = self.change(AuthChange::UserAdd { name, password_hash, no_password }).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(&self, request: Request<pb::AuthUserGetRequest>) -> ServiceResult<pb::AuthUserGetResponse> {
        let name = request.into_inner().name;
        let read = |auth: &Auth, author: &Author| {
            root_or(auth, author, |caller| caller == name)?;
            let user = auth.user(&name).ok_or(RequestError::UserNotFound)?;
            Ok(user.roles.iter().cloned().collect())
        };
        let (header, roles) = self.read(read).await?;
        Ok(Response::new(pb::AuthUserGetResponse { header, roles }))
    }

    async fn user_list(&self, _: Request<pb::AuthUserListRequest>) -> ServiceResult<pb::AuthUserListResponse> {
        let read = |auth: &Auth, author: &Author| {
            root(auth, author)?;
            Ok(auth.users().map(|user| user.name.clone()).collect())
        };
        let (header, users) = self.read(read).await?;
        Ok(Response::new(pb::AuthUserListResponse { header, users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> ServiceResult<pb::AuthUserDeleteResponse> {
        let change = AuthChange::UserDelete { name: request.into_inner().name };
        Ok(Response::new(pb::AuthUserDeleteResponse { header: self.change(change).await? }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> ServiceResult<pb::AuthUserChangePasswordResponse> {
        let pb::AuthUserChangePasswordRequest { name, password, hashed_password } = request.into_inner();
        // No password matches an empty hash: as in etcd, the user cannot log in afterwards.
        let is_cleared = password.is_empty() && hashed_password.is_empty();
        let password_hash =
            if is_cleared { String::new() } else { self.password_hash(password, &hashed_password).await? };
        let header = self.change(AuthChange::UserPassword { name, password_hash }).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> ServiceResult<pb::AuthUserGrantRoleResponse> {
        let pb::AuthUserGrantRoleRequest { user, role } = request.into_inner();
        let header = self.change(AuthChange::UserGrant { user, role }).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> ServiceResult<pb::AuthUserRevokeRoleResponse> {
        let pb::AuthUserRevokeRoleRequest { name, role } = request.into_inner();
        let header = self.change(AuthChange::UserRevoke { user: name, role }).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(&self, request: Request<pb::AuthRoleAddRequest>) -> ServiceResult<pb::AuthRoleAddResponse> {
        let change = AuthChange::RoleAdd { name: request.into_inner().name };
        Ok(Response::new(pb::AuthRoleAddResponse { header: self.change(change).await? }))
    }

    async fn role_get(&self, request: Request<pb::AuthRoleGetRequest>) -> ServiceResult<pb::AuthRoleGetResponse> {
        let name = request.into_inner().role;
        let read = |auth: &Auth, author: &Author| {
            root_or(auth, author, |caller| auth.user(caller).is_some_and(|user| user.roles.contains(&name)))?;
            let role = auth.role(&name).ok_or(RequestError::RoleNotFound)?;
            Ok(role.permissions.iter().map(permission_message).collect())
        };
        let (header, perm) = self.read(read).await?;
        Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(&self, _: Request<pb::AuthRoleListRequest>) -> ServiceResult<pb::AuthRoleListResponse> {
        let read = |auth: &Auth, author: &Author| {
            root(auth, author)?;
            Ok(auth.roles().map(|role| role.name.clone()).collect())
        };
        let (header, roles) = self.read(read).await?;
        Ok(Response::new(pb::AuthRoleListResponse { header, roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> ServiceResult<pb::AuthRoleDeleteResponse> {
        let change = AuthChange::RoleDelete { name: request.into_inner().role };
        Ok(Response::new(pb::AuthRoleDeleteResponse { header: self.change(change).await? }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> ServiceResult<pb::AuthRoleGrantPermissionResponse> {
        let pb::AuthRoleGrantPermissionRequest { name, perm } = request.into_inner();
        let not_given = || ServeError::other(Code::InvalidArgument, "etcdserver: permission not given");
        let perm = perm.ok_or_else(not_given)?;
        let access =
            Access::of_number(perm.perm_type.into()).ok_or(ServeError::from(RequestError::InvalidAuthManagement))?;
        let permission = Permission { access, key: perm.key, range_end: perm.range_end };
        let header = self.change(AuthChange::RoleGrant { role: name, permission }).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> ServiceResult<pb::AuthRoleRevokePermissionResponse> {
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request.into_inner();
        let header = self.change(AuthChange::RoleRevoke { role, key, range_end }).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

fn permission_message(permission: &Permission) -> authpb::Permission {
    let Permission { access, key, range_end } = permission;
    authpb::Permission { perm_type: *access as i32, key: key.clone(), range_end: range_end.clone() }
}
