//! `auth enable`, `disable`, `status`.

use eyrie_api::client::{Deadline, Repeat};
use eyrie_api::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest, AuthUserGrantRoleRequest,
};

use crate::context::{Context, Link};
use crate::exit::CommandResult;
use crate::screen::line;

const NO_ROOT_ROLE: &str = "etcdserver: root user does not have root role";
const ROLE_EXISTS: &str = "etcdserver: role name already exists";

/// `auth enable`: if the user `root` lacks the role `root`, grants it, and creates the role if necessary.
pub(crate) async fn enable(mut context: Context) -> CommandResult {
    context.require_args(0, "auth enable command does not accept any arguments")?;
    let link = context.connect().await?;
    let deadline = link.deadline();
    loop {
        match link.client.call(deadline, Repeat::Write, AuthEnableRequest {}).await {
            Ok(_) => break,
            Err(error) if error.message() == NO_ROOT_ROLE => give_root_role(&link, deadline).await?,
            Err(error) => return Err(error.into()),
        }
    }
    line("Authentication Enabled");
    Ok(())
}

async fn give_root_role(link: &Link, deadline: Deadline) -> CommandResult {
    let request = AuthRoleAddRequest { name: "root".into() };
    let added = link.client.call(deadline, Repeat::Write, request).await;
    match added {
        Ok(_) => {}
        Err(error) if error.message() == ROLE_EXISTS => {}
        Err(error) => return Err(error.into()),
    }
    let request = AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    link.client.call(deadline, Repeat::Write, request).await?;
    Ok(())
}

/// `auth disable`
pub(crate) async fn disable(mut context: Context) -> CommandResult {
    context.require_args(0, "auth disable command does not accept any arguments")?;
    let link = context.connect().await?;
    link.client.call(link.deadline(), Repeat::Write, AuthDisableRequest {}).await?;
    line("Authentication Disabled");
    Ok(())
}

/// `auth status`
pub(crate) async fn status(mut context: Context) -> CommandResult {
    context.require_args(0, "auth status command does not accept any arguments")?;
    let link = context.connect().await?;
    let reply = link.client.call(link.deadline(), Repeat::Read, AuthStatusRequest {}).await?;
    link.printer.auth_status(&reply)
}
