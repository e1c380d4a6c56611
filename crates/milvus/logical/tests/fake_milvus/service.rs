//! The gRPC service of the fake Milvus.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_api::milvus::milvus_service_server::MilvusService;
use tonic::{Request, Response};

use super::rbac::check_database_header;
use super::{Answer, Collection, Deleted, FakeMilvus, SegmentList, ok};

/// Time of the FlushAll, in base 36 as in Milvus's WAL.
const FLUSHED_AT: &str = "zik0zk";

macro_rules! found {
    ($self:ident, $name:expr, $answer:ident) => {
        match $self.find($name) {
            Ok(collection) => collection,
            Err(status) => return Ok(Response::new(pb::$answer { status: Some(status), ..Default::default() })),
        }
    };
}

#[tonic::async_trait]
impl MilvusService for FakeMilvus {
    async fn get_version(&self, _: Request<pb::GetVersionRequest>) -> Answer<pb::GetVersionResponse> {
        self.meet().await?;
        Ok(Response::new(pb::GetVersionResponse {
            status: Some(ok()),
            version: self.state.lock().unwrap().version.clone(),
        }))
    }

    async fn list_databases(&self, _: Request<pb::ListDatabasesRequest>) -> Answer<pb::ListDatabasesResponse> {
        self.meet().await?;
        let denied = self.state.lock().unwrap().denied_database.clone();
        let db_names = ["default".into()].into_iter().chain(denied).collect();
        Ok(Response::new(pb::ListDatabasesResponse { status: Some(ok()), db_names }))
    }

    async fn describe_database(
        &self,
        request: Request<pb::DescribeDatabaseRequest>,
    ) -> Answer<pb::DescribeDatabaseResponse> {
        self.meet().await?;
        let db_name = request.into_inner().db_name;
        if self.state.lock().unwrap().denied_database.as_ref() == Some(&db_name) {
            return Err(tonic::Status::permission_denied("PrivilegeDescribeDatabase: permission deny"));
        }
        Ok(Response::new(pb::DescribeDatabaseResponse { status: Some(ok()), db_name, db_id: 1, ..Default::default() }))
    }

    async fn show_collections(
        &self,
        request: Request<pb::ShowCollectionsRequest>,
    ) -> Answer<pb::ShowCollectionsResponse> {
        self.meet().await?;
        let state = self.state.lock().unwrap();
        let is_denied = state.denied_database.as_ref() == Some(&request.get_ref().db_name);
        let is_listed = |name: &String| !is_denied && state.hidden_collection.as_ref() != Some(name);
        let (collection_names, collection_ids) = state
            .collections
            .iter()
            .filter(|(name, _)| is_listed(name))
            .map(|(name, one)| (name.clone(), one.id))
            .unzip();
        Ok(Response::new(pb::ShowCollectionsResponse { collection_names, collection_ids, ..Default::default() }))
    }

    async fn describe_collection(
        &self,
        request: Request<pb::DescribeCollectionRequest>,
    ) -> Answer<pb::DescribeCollectionResponse> {
        self.meet().await?;
        check_database_header(&request, &request.get_ref().db_name)?;
        let collection = found!(self, &request.get_ref().collection_name, DescribeCollectionResponse);
        Ok(Response::new(pb::DescribeCollectionResponse {
            collection_id: collection.id,
            schema: prost::Message::encode_to_vec(&collection.schema),
            shards_num: 1,
            aliases: self.describe_aliases(collection.id, &request.get_ref().collection_name),
            properties: collection.properties,
            ..Default::default()
        }))
    }

    async fn has_collection(&self, request: Request<pb::HasCollectionRequest>) -> Answer<pb::BoolResponse> {
        self.meet().await?;
        let value = self.resolve(&request.get_ref().collection_name).is_some();
        Ok(Response::new(pb::BoolResponse { status: Some(ok()), value }))
    }

    async fn list_aliases(&self, request: Request<pb::ListAliasesRequest>) -> Answer<pb::ListAliasesResponse> {
        self.meet().await?;
        if self.state.lock().unwrap().denies_listing_aliases {
            return Err(tonic::Status::permission_denied("PrivilegeListAliases: permission deny"));
        }
        let collection = found!(self, &request.get_ref().collection_name, ListAliasesResponse);
        Ok(Response::new(pb::ListAliasesResponse { aliases: self.aliases_of(collection.id), ..Default::default() }))
    }

    async fn create_alias(&self, request: Request<pb::CreateAliasRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        Ok(Response::new(self.create_alias_now(request.get_ref())))
    }

    async fn alter_alias(&self, request: Request<pb::AlterAliasRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        self.set_alias(&request.get_ref().alias, &request.get_ref().collection_name);
        Ok(Response::new(ok()))
    }

    async fn create_index(&self, request: Request<pb::CreateIndexRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        Ok(Response::new(self.create_index_now(request.into_inner())))
    }

    async fn describe_index(&self, request: Request<pb::DescribeIndexRequest>) -> Answer<pb::DescribeIndexResponse> {
        self.meet().await?;
        let index_descriptions = self.find(&request.get_ref().collection_name).unwrap_or_default().indexes;
        let none = pb::Status { error_code: 25, code: 700, reason: "index not found".into(), ..ok() };
        let status = Some(if index_descriptions.is_empty() { none } else { ok() });
        Ok(Response::new(pb::DescribeIndexResponse { status, index_descriptions }))
    }

    async fn load_collection(&self, request: Request<pb::LoadCollectionRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        self.state.lock().unwrap().collections.get_mut(&request.get_ref().collection_name).unwrap().is_loaded = true;
        Ok(Response::new(ok()))
    }

    async fn get_loading_progress(
        &self,
        _: Request<pb::GetLoadingProgressRequest>,
    ) -> Answer<pb::GetLoadingProgressResponse> {
        self.meet().await?;
        Ok(Response::new(pb::GetLoadingProgressResponse { progress: 100, ..Default::default() }))
    }

    async fn get_load_state(&self, request: Request<pb::GetLoadStateRequest>) -> Answer<pb::GetLoadStateResponse> {
        self.meet().await?;
        let is_loaded = self.find(&request.get_ref().collection_name).is_ok_and(|collection| collection.is_loaded);
        Ok(Response::new(pb::GetLoadStateResponse { status: Some(ok()), state: if is_loaded { 3 } else { 1 } }))
    }

    async fn query(&self, request: Request<pb::QueryRequest>) -> Answer<pb::QueryResults> {
        self.meet().await?;
        Ok(Response::new(self.query_now(request.get_ref())))
    }

    async fn show_partitions(&self, request: Request<pb::ShowPartitionsRequest>) -> Answer<pb::ShowPartitionsResponse> {
        self.meet().await?;
        let collection = found!(self, &request.get_ref().collection_name, ShowPartitionsResponse);
        let (partition_names, partition_ids) = collection.partitions.into_iter().unzip();
        Ok(Response::new(pb::ShowPartitionsResponse { status: Some(ok()), partition_names, partition_ids }))
    }

    async fn flush(&self, request: Request<pb::FlushRequest>) -> Answer<pb::FlushResponse> {
        self.meet().await?;
        let stuck = request.get_ref().collection_names.iter().any(|n| self.state.lock().unwrap().stuck.contains(n));
        let status = if stuck { pb::Status { error_code: 1, code: 5, reason: "stuck".into(), ..ok() } } else { ok() };
        Ok(Response::new(pb::FlushResponse { status: Some(status), ..Default::default() }))
    }

    async fn get_flush_state(&self, request: Request<pb::GetFlushStateRequest>) -> Answer<pb::GetFlushStateResponse> {
        self.meet().await?;
        let flushed = !self.state.lock().unwrap().slow.contains(&request.get_ref().collection_name);
        Ok(Response::new(pb::GetFlushStateResponse { status: Some(ok()), flushed }))
    }

    async fn get_persistent_segment_info(
        &self,
        request: Request<pb::GetPersistentSegmentInfoRequest>,
    ) -> Answer<pb::GetPersistentSegmentInfoResponse> {
        self.meet().await?;
        let collection = found!(self, &request.get_ref().collection_name, GetPersistentSegmentInfoResponse);
        let mut infos = collection.segments;
        let list = self.state.lock().unwrap().lists.pop_front();
        match list {
            None | Some(SegmentList::Complete) => {}
            Some(SegmentList::Flushing(place)) => infos[place].state = 5,
            Some(SegmentList::Without(place)) => _ = infos.remove(place),
        }
        Ok(Response::new(pb::GetPersistentSegmentInfoResponse { status: Some(ok()), infos }))
    }

    async fn create_collection(&self, request: Request<pb::CreateCollectionRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        let request = request.into_inner();
        let schema = <pb::CollectionSchema as prost::Message>::decode(&*request.schema).unwrap();
        let partitions = vec![("_default".to_owned(), self.id())];
        let collection =
            Collection { id: self.id(), schema, partitions, properties: request.properties, ..Collection::default() };
        self.state.lock().unwrap().collections.insert(request.collection_name, collection);
        self.meet_again().await;
        Ok(Response::new(ok()))
    }

    async fn create_partition(&self, request: Request<pb::CreatePartitionRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        self.add_partition(&request.get_ref().collection_name, &request.get_ref().partition_name);
        Ok(Response::new(ok()))
    }

    async fn drop_collection(&self, request: Request<pb::DropCollectionRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        let status = self.drop_unless_aliased(&request.get_ref().collection_name);
        self.meet_again().await;
        Ok(Response::new(status))
    }

    async fn rename_collection(&self, request: Request<pb::RenameCollectionRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        let status = self.rename_now(&request.get_ref().old_name, &request.get_ref().new_name);
        self.meet_again().await;
        Ok(Response::new(status))
    }

    async fn add_collection_field(&self, request: Request<pb::AddCollectionFieldRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        let request = request.into_inner();
        let field = prost::Message::decode(&*request.schema).unwrap();
        self.state.lock().unwrap().collections.get_mut(&request.collection_name).unwrap().schema.fields.push(field);
        Ok(Response::new(ok()))
    }

    async fn run_analyzer(&self, request: Request<pb::RunAnalyzerRequest>) -> Answer<pb::RunAnalyzerResponse> {
        self.meet().await?;
        Ok(Response::new(self.analyze_now(request.get_ref())))
    }

    async fn release_collection(&self, request: Request<pb::ReleaseCollectionRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        self.state.lock().unwrap().collections.get_mut(&request.get_ref().collection_name).unwrap().is_loaded = false;
        Ok(Response::new(ok()))
    }

    async fn backup_rbac(&self, _: Request<pb::BackupRbacRequest>) -> Answer<pb::BackupRbacResponse> {
        self.meet().await?;
        let rbac_meta = Some(self.state.lock().unwrap().rbac.clone());
        Ok(Response::new(pb::BackupRbacResponse { status: Some(ok()), rbac_meta }))
    }

    async fn restore_rbac(&self, request: Request<pb::RestoreRbacRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        Ok(Response::new(self.restore_rbac_now(request.into_inner().rbac_meta.unwrap_or_default())))
    }

    async fn operate_privilege(&self, request: Request<pb::OperatePrivilegeRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        let has_login = request.metadata().contains_key("authorization");
        Ok(Response::new(self.operate_now(request.into_inner(), has_login)))
    }

    async fn select_role(&self, request: Request<pb::SelectRoleRequest>) -> Answer<pb::SelectRoleResponse> {
        self.meet().await?;
        let state = self.state.lock().unwrap();
        let results = match request.into_inner().role {
            Some(role) if role.name == "admin" => {
                vec![pb::RoleResult { role: Some(role), users: state.admins.clone() }]
            }
            _ => state
                .rbac
                .roles
                .iter()
                .map(|role| pb::RoleResult { role: Some(role.clone()), users: Vec::new() })
                .collect(),
        };
        Ok(Response::new(pb::SelectRoleResponse { status: Some(ok()), results }))
    }

    async fn select_grant(&self, _: Request<pb::SelectGrantRequest>) -> Answer<pb::SelectGrantResponse> {
        self.meet().await?;
        let entities = self.state.lock().unwrap().rbac.grants.clone();
        Ok(Response::new(pb::SelectGrantResponse { status: Some(ok()), entities }))
    }

    async fn alloc_timestamp(&self, _: Request<pb::AllocTimestampRequest>) -> Answer<pb::AllocTimestampResponse> {
        self.meet().await?;
        Ok(Response::new(pb::AllocTimestampResponse { status: Some(ok()), timestamp: super::NOW }))
    }

    async fn alter_index(&self, request: Request<pb::AlterIndexRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        let request = request.into_inner();
        self.alter_index_now(&request.collection_name, request.extra_params);
        Ok(Response::new(ok()))
    }

    async fn get_collection_statistics(
        &self,
        request: Request<pb::GetCollectionStatisticsRequest>,
    ) -> Answer<pb::GetCollectionStatisticsResponse> {
        self.meet().await?;
        let collection = found!(self, &request.get_ref().collection_name, GetCollectionStatisticsResponse);
        let stats = vec![pb::KeyValuePair { key: "row_count".into(), value: collection.rows.to_string() }];
        Ok(Response::new(pb::GetCollectionStatisticsResponse { status: Some(ok()), stats }))
    }

    async fn import(&self, request: Request<pb::ImportRequest>) -> Answer<pb::ImportResponse> {
        self.meet().await?;
        let request = request.into_inner();
        let target = found!(self, &request.collection_name, ImportResponse);
        let imported = self.import_now(&request.files, Deleted::All).await;
        if let Ok(rows) = &imported {
            self.store(&target, &request.partition_name, &request.files[0], rows.len() as i64).await;
            self.add_imported(&target, rows);
        }

        let task = self.id();
        self.state.lock().unwrap().imports.insert(task, imported.map(|rows| rows.len() as i64));
        self.meet_again().await;
        Ok(Response::new(pb::ImportResponse { status: Some(ok()), tasks: vec![task] }))
    }

    async fn get_import_state(
        &self,
        request: Request<pb::GetImportStateRequest>,
    ) -> Answer<pb::GetImportStateResponse> {
        self.meet().await?;
        let state = self.state.lock().unwrap();
        Ok(Response::new(match &state.imports[&request.get_ref().task] {
            Ok(rows) => pb::GetImportStateResponse { state: 6, row_count: *rows, ..Default::default() },
            Err(why) => pb::GetImportStateResponse {
                state: 1,
                infos: vec![pb::KeyValuePair { key: "failed_reason".into(), value: why.clone() }],
                ..Default::default()
            },
        }))
    }

    async fn flush_all(&self, _: Request<pb::FlushAllRequest>) -> Answer<pb::FlushAllResponse> {
        self.meet().await?;
        self.state.lock().unwrap().flushes += 1;
        let properties = BTreeMap::from([("_tt".to_owned(), FLUSHED_AT.to_owned())]);
        let message = pb::ImmutableMessage { properties, ..Default::default() };
        let flush_all_msgs = BTreeMap::from([("by-dev-rootcoord-dml_0".to_owned(), message)]);
        let pchannels = flush_all_msgs.keys().cloned().collect();
        let cluster_info =
            Some(pb::ClusterInfo { cchannel: "by-dev-rootcoord-dml_0_vcchan".into(), pchannels, ..Default::default() });
        Ok(Response::new(pb::FlushAllResponse {
            status: Some(ok()),
            flush_all_msgs,
            cluster_info,
            ..Default::default()
        }))
    }

    async fn get_flush_all_state(
        &self,
        _: Request<pb::GetFlushAllStateRequest>,
    ) -> Answer<pb::GetFlushAllStateResponse> {
        self.meet().await?;
        Ok(Response::new(pb::GetFlushAllStateResponse { status: Some(ok()), flushed: true }))
    }

    async fn create_snapshot(&self, request: Request<pb::CreateSnapshotRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        let status = self.create_snapshot_now(request.into_inner());
        self.meet_again().await;
        Ok(Response::new(status))
    }

    async fn drop_snapshot(&self, request: Request<pb::DropSnapshotRequest>) -> Answer<pb::Status> {
        self.meet().await?;
        let status = self.drop_snapshot_now(request.into_inner());
        self.meet_again().await;
        Ok(Response::new(status))
    }

    async fn describe_snapshot(&self, _: Request<pb::DescribeSnapshotRequest>) -> Answer<pb::DescribeSnapshotResponse> {
        self.meet().await?;
        Ok(Response::new(pb::DescribeSnapshotResponse { status: Some(ok()), create_ts: 7 << 18, ..Default::default() }))
    }

    async fn export_snapshot(&self, request: Request<pb::ExportSnapshotRequest>) -> Answer<pb::ExportSnapshotResponse> {
        self.meet().await?;
        let (status, job_id) = match self.export_now(request.into_inner()).await {
            Ok(job) => (ok(), job),
            Err(status) => (status, 0),
        };
        self.meet_again().await;
        Ok(Response::new(pb::ExportSnapshotResponse { status: Some(status), job_id }))
    }

    async fn get_export_snapshot_state(
        &self,
        request: Request<pb::GetExportSnapshotStateRequest>,
    ) -> Answer<pb::GetExportSnapshotStateResponse> {
        self.meet().await?;
        self.export_state(request.get_ref().job_id)
    }

    async fn restore_external_snapshot(
        &self,
        request: Request<pb::RestoreExternalSnapshotRequest>,
    ) -> Answer<pb::RestoreExternalSnapshotResponse> {
        self.meet().await?;
        let (status, job_id) = match self.restore_now(request.into_inner()).await {
            Ok(job) => (ok(), job),
            Err(status) => (status, 0),
        };
        self.meet_again().await;
        Ok(Response::new(pb::RestoreExternalSnapshotResponse { status: Some(status), job_id }))
    }

    async fn get_restore_snapshot_state(
        &self,
        request: Request<pb::GetRestoreSnapshotStateRequest>,
    ) -> Answer<pb::GetRestoreSnapshotStateResponse> {
        self.meet().await?;
        self.restore_state(request.get_ref().job_id)
    }
}
