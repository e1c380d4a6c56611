//! `user add`, `delete`, `get`, `list`, `passwd`, `grant-role`, `revoke-role`.

use eyrie_api::authpb::UserAddOptions;
use eyrie_api::client::Repeat;
use eyrie_api::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

use super::{password, role};
use crate::context::Context;
use crate::exit::{CommandResult, Failure};
use crate::screen::{line, out};

/// `user add NAME[:PASSWORD]`
pub(crate) async fn add(mut context: Context) -> CommandResult {
    context.require_args(1, "user add command requires user name as its argument")?;
    let (name, password) = name_and_password(&context)?;
    let link = context.connect().await?;
    let options = Some(UserAddOptions { no_password: context.parsed.bool("no-password") });
    let request = AuthUserAddRequest { name: name.clone(), password, options, hashed_password: String::new() };
    let reply = link.client.call(None, Repeat::Write, request).await?;
    link.printer.confirm(&format!("User {name} created"), reply.header)
}

fn name_and_password(context: &Context) -> Result<(String, String), Failure> {
    let parsed = &context.parsed;
    let typed = parsed.arg(0);
    let from_flag = parsed.text("new-user-password");
    if parsed.bool("no-password") {
        return Ok((typed, String::new()));
    }
    if !from_flag.is_empty() {
        return Ok((typed, from_flag));
    }
    match typed.split_once(':') {
        Some(("", _)) => Err(Failure::args("empty user name is not allowed")),
        Some((name, password)) => Ok((name.into(), password.into())),
        None if parsed.bool("interactive") => {
            let password = password::ask_twice(&typed)?;
            Ok((typed, password))
        }
        None => Ok((typed, password::word_from_stdin())),
    }
}

/// `user delete NAME`
pub(crate) async fn delete(mut context: Context) -> CommandResult {
    let name = context.only_arg("user delete command requires user name as its argument")?;
    let link = context.connect().await?;
    let request = AuthUserDeleteRequest { name: name.clone() };
    let reply = link.client.call(None, Repeat::Write, request).await?;
    link.printer.confirm(&format!("User {name} deleted"), reply.header)
}

/// `user get NAME`
pub(crate) async fn get(mut context: Context) -> CommandResult {
    let name = context.only_arg("user get command requires user name as its argument")?;
    let link = context.connect().await?;
    let request = AuthUserGetRequest { name: name.clone() };
    let reply = link.client.call(None, Repeat::Read, request).await?;
    if !context.parsed.bool("detail") {
        return link.printer.user_get(&name, &reply);
    }
    line(format!("User: {name}"));
    for name in &reply.roles {
        out("\n");
        link.printer.role_get(name, &role::ask_role(&link.client, name).await?)?;
    }
    Ok(())
}

/// `user list`
pub(crate) async fn list(mut context: Context) -> CommandResult {
    context.require_args(0, "user list command requires no arguments")?;
    let link = context.connect().await?;
    let reply = link.client.call(None, Repeat::Read, AuthUserListRequest {}).await?;
    link.printer.user_list(&reply)
}

/// `user passwd NAME`
pub(crate) async fn passwd(mut context: Context) -> CommandResult {
    let name = context.only_arg("user passwd command requires user name as its argument")?;
    let password = match context.parsed.bool("interactive") {
        true => password::ask_twice(&name)?,
        false => password::word_from_stdin(),
    };
    let link = context.connect().await?;
    let request = AuthUserChangePasswordRequest { name, password, hashed_password: String::new() };
    let reply = link.client.call(None, Repeat::Write, request).await?;
    link.printer.confirm("Password updated", reply.header)
}

/// `user grant-role NAME ROLE`
pub(crate) async fn grant_role(mut context: Context) -> CommandResult {
    context.require_args(2, "user grant command requires user name and role name as its argument")?;
    let user = context.parsed.arg(0);
    let role = context.parsed.arg(1);
    let link = context.connect().await?;
    let request = AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
    let reply = link.client.call(None, Repeat::Write, request).await?;
    link.printer.confirm(&format!("Role {role} is granted to user {user}"), reply.header)
}

/// `user revoke-role NAME ROLE`
pub(crate) async fn revoke_role(mut context: Context) -> CommandResult {
    context.require_args(2, "user revoke-role requires user name and role name as its argument")?;
    let user = context.parsed.arg(0);
    let role = context.parsed.arg(1);
    let link = context.connect().await?;
    let request = AuthUserRevokeRoleRequest { name: user.clone(), role: role.clone() };
    let reply = link.client.call(None, Repeat::Write, request).await?;
    link.printer.confirm(&format!("Role {role} is revoked from user {user}"), reply.header)
}
