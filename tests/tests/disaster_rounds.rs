//! A real Milvus on MinIO goes through several disasters.
