"""Every fault that the test steps around. The log names each one of Eyrie that a seed meets.

Delete an entry with its fault.
"""

from collections.abc import Callable

from .deployment import Deployment
from .fields import Release
from .host import log
from .model import Collection

Faults = dict[str, Callable[[Collection], bool]]


def has_nullable_vector(collection: Collection) -> bool:
    return any(field.is_vector and "nullable" in field.options for field in collection.fields)


# No mistake that these commands would have to take back hits such a collection. Disasters do.
OF_RESTORE: Faults = {
    "restore --collection fails its own search in isolated tenants": lambda one: one.is_isolated,
    "restore --collection cannot create an altered AUTOINDEX": lambda one: any(
        one.indexes[name] == "AUTOINDEX" for name in one.altered_indexes
    ),
    "restore --collection fails or omits unflushed writes with a nullable or added vector": has_nullable_vector,
    "restore --collection fails or omits unflushed writes with an array of structs": lambda one: one.has_field(
        "structs"
    ),
}
OF_UNDO: Faults = {"undo cannot read a nullable or added vector": has_nullable_vector}
# Newer releases delete the grants of a dropped collection, and move those of a renamed one.
LOST_GRANTS = "restore --collection does not bring grants back"
# What `restore --collection` adds to a collection with functions.
LEFT_PROPERTY = {"disable_func_runtime_check": "false"}


def avoids(faults: Faults, collection: Collection) -> bool:
    met = [fault for fault, applies in faults.items() if applies(collection)]
    for fault in met:
        log(f"KNOWN FAULT: {fault} ({collection})")
    return not met


# Faults of Milvus itself.

# 2.3.5 has them only in memory.
STORES_ALTERED_PROPERTIES_SINCE = (2, 4)
# Minutes after a drop, 2.6.20 deletes the grants of whichever collection has the name then. So the test renames it.
SWEEPS_GRANTS_BY_NAME_SINCE = (2, 6)


def list_harmful_indexes(release: Release, deployment: Deployment) -> list[str]:
    """With local storage, 2.3.5 deletes the binlog from which a query reads vectors that their index does not have."""
    return ["IVF_PQ", "IVF_SQ8"] if release < (2, 4) and not deployment.has_minio else []
