"""Calls that change users, roles, grants, privilege groups and resource groups."""

from pymilvus.client.types import ResourceGroupConfig

from ..application import Application
from ..comparison import list_grants
from .deck import call

PRIVILEGES = ["Query", "Search", "Insert", "Delete", "Load"]


def choose_role(app: Application) -> str:
    return app.choose(sorted(str(name) for name in app.root.list_roles() if name.startswith("role_")))


def choose_privilege_group(app: Application) -> tuple[str, list[str]]:
    groups = sorted((one["privilege_group"], sorted(one["privileges"])) for one in app.root.list_privilege_groups())
    return app.choose(group for group in groups if group[0].startswith("privileges_"))


def choose_resource_group(app: Application) -> str:
    return app.choose(sorted(str(name) for name in app.root.list_resource_groups() if name.startswith("resources_")))


@call(weight=3)
def create_user(app: Application) -> object:
    name = app.make_name("user")
    app.passwords[name] = app.make_name("password")
    app.root.create_user(name, app.passwords[name])
    return name


@call(weight=2)
def update_password(app: Application) -> object:
    """Milvus checks the old password, which a restore must therefore have kept."""
    name, old_password = app.choose(app.passwords.items())
    app.passwords[name] = app.make_name("password")
    app.root.update_password(name, old_password, app.passwords[name])
    return name


@call((2, 6, 20))
def update_user(app: Application) -> object:
    name = app.choose(app.passwords)
    app.root.update_user(name, app.make_name("description"))
    return name


@call()
def drop_user(app: Application) -> object:
    name = app.choose(app.passwords)
    app.root.drop_user(name)
    del app.passwords[name]
    return name


@call(weight=3)
def create_role(app: Application) -> object:
    name = app.make_name("role")
    app.root.create_role(name)
    return name


@call((2, 6, 20))
def alter_role(app: Application) -> object:
    name = choose_role(app)
    app.root.alter_role(name, app.make_name("description"))
    return name


@call()
def drop_role(app: Application) -> object:
    name = choose_role(app)
    for grant in list_grants(app, name):
        app.revoke(*grant)
    app.root.drop_role(name)
    return name


@call(weight=3)
def grant_role(app: Application) -> object:
    membership = (app.choose(app.passwords), choose_role(app))
    app.root.grant_role(*membership)
    return membership


@call()
def revoke_role(app: Application) -> object:
    user = app.choose(app.passwords)
    role = app.choose(sorted(app.root.describe_user(user)["roles"]))
    app.root.revoke_role(user, role)
    return user, role


@call(weight=4)
def grant_privilege(app: Application) -> object:
    collection = app.choose_collection()
    grant = (choose_role(app), "Collection", app.choose(PRIVILEGES), collection.name, collection.database)
    app.root.grant_privilege(*grant)
    assert grant in list_grants(app, grant[0]), "the comparison would overlook this grant"
    return grant


@call()
def revoke_privilege(app: Application) -> object:
    grant = app.choose(grant for grant in list_grants(app, choose_role(app)) if grant.privilege in PRIVILEGES)
    app.root.revoke_privilege(*grant)
    return grant


@call((2, 5), weight=2)
def grant_privilege_v2(app: Application) -> object:
    collection = app.choose_collection()
    privilege = app.choose(["Search", "CollectionReadOnly", "CollectionReadWrite"])
    grant = (choose_role(app), privilege, app.choose([collection.name, "*"]), collection.database)
    app.root.grant_privilege_v2(*grant)
    return grant


@call((2, 5))
def revoke_privilege_v2(app: Application) -> object:
    grant = app.choose(list_grants(app, choose_role(app)))
    app.root.revoke_privilege_v2(grant.role_name, grant.privilege, grant.object_name, grant.db_name)
    return grant


@call((2, 5), weight=2)
def create_privilege_group(app: Application) -> object:
    name = app.make_name("privileges")
    app.root.create_privilege_group(name)
    return name


@call((2, 5), weight=2)
def add_privileges_to_group(app: Application) -> object:
    name, _ = choose_privilege_group(app)
    app.root.add_privileges_to_group(name, app.rng.sample(PRIVILEGES, 2))
    return name


@call((2, 5))
def remove_privileges_from_group(app: Application) -> object:
    name, privileges = choose_privilege_group(app)
    app.root.remove_privileges_from_group(name, [app.choose(privileges)])
    return name


@call((2, 5))
def drop_privilege_group(app: Application) -> object:
    name, _ = choose_privilege_group(app)
    app.root.drop_privilege_group(name)
    return name


@call(weight=2)
def create_resource_group(app: Application) -> object:
    name = app.make_name("resources")
    app.root.create_resource_group(name)
    return name


@call((2, 4, 1))
def update_resource_groups(app: Application) -> object:
    """The only query node must stay where it is."""
    name = choose_resource_group(app)
    source = {"resource_group": "__default_resource_group"}
    config = ResourceGroupConfig(requests={"node_num": 0}, limits={"node_num": 0}, transfer_from=[source])
    app.root.update_resource_groups({name: config})
    return name


@call()
def drop_resource_group(app: Application) -> object:
    name = choose_resource_group(app)
    app.root.drop_resource_group(name)
    return name
