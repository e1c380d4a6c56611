"""Every changing call of the client, as a step of the same name. A method that nobody has classified fails the test."""

from pymilvus import MilvusClient

from . import access, collections, rows
from .deck import CALLS, Deck

__all__ = ["CALLS", "Deck", "access", "check_methods", "collections", "rows"]

LEFT_OUT = {
    "transfer_replica": "it needs a second query node",
    "update_replicate_configuration": "it needs a second Milvus",
    "create_row_policy": "Milvus 2.6.20 lacks it",
    "update_row_policy": "Milvus 2.6.20 lacks it",
    "drop_row_policy": "Milvus 2.6.20 lacks it",
    "set_rls_principal_tags": "Milvus 2.6.20 lacks it",
    "delete_rls_principal_tags": "Milvus 2.6.20 lacks it",
}
# Of the calls that only the client 3.0 has, these are left out.
LEFT_OUT_OF_CLIENT_3 = {
    *("add_function_field", "drop_function_field"),
    *("add_file_resource", "remove_file_resource", "refresh_external_collection"),
    *("create_snapshot", "drop_snapshot", "restore_snapshot", "pin_snapshot_data", "unpin_snapshot_data"),
}
READING_PREFIXES = ("describe_", "get", "has_", "list_", "query", "search", "hybrid_search", "run_analyzer", "dump_")
LOCAL_METHODS = {
    "close",
    "create_field_schema",
    "create_schema",
    "create_struct_field_schema",
    "prepare_index_params",
    "session",
    "use_database",
    "using_database",
}


def check_methods() -> None:
    changing = {name for name in dir(MilvusClient) if not name.startswith(("_", *READING_PREFIXES))} - LOCAL_METHODS
    # Imports are only in `pymilvus.utility` and the REST API, and only the client 3.0 changes a schema in these ways.
    changing |= {"do_bulk_insert", "commit_import", "drop_collection_field", "add_collection_struct_field", "add_struct_member"}
    unknown = (changing - LEFT_OUT_OF_CLIENT_3) ^ (CALLS.keys() | LEFT_OUT.keys())
    assert not unknown, f"only the client or only this test has these calls: {unknown}"
