"""Lists the current aliases of a collection, with the client of any release."""

import pymilvus
from pymilvus import MilvusClient, connections, utility


def list_aliases(database: str, name: str, using: str = "default") -> list[str]:
    """The connection `using` must be one to `database`."""
    if pymilvus.__version__.startswith("2.3"):
        return list(utility.list_aliases(name, using=using))

    # The description of Milvus 2.6 has outdated aliases, and its client's `utility.list_aliases` ignores the database.
    address = connections.get_connection_addr(using)["address"]
    client = MilvusClient(f"http://{address}", token="root:Milvus", db_name=database)
    return list(client.list_aliases(name)["aliases"])
