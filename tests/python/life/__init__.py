"""The life of a real Milvus, from a seed. It knows only pymilvus, its own model, and what Eyrie prints.

`tests/milvus/heavy/life.rs` runs it. Begin to read in `__main__.py`.
"""
