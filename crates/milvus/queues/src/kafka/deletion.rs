//! Lists and deletes topics.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest};

use super::cluster::{Cluster, exists, to_name};
use super::connection::check;
use super::topics::check_creatable;
use crate::{Result, limits};

/// The topics that the user may describe.
pub(super) async fn list_topics(cluster: &mut Cluster) -> Result<Vec<String>> {
    let metadata = cluster.call_any(&MetadataRequest::default().with_topics(None)).await?;
    let topics = metadata.topics.iter().filter(|topic| exists(topic));
    Ok(topics.filter_map(|topic| Some(topic.name.as_ref()?.to_string())).collect())
}

pub(super) async fn delete_topics(cluster: &mut Cluster, names: &[String]) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    check_creatable(cluster, names).await?;

    let request = DeleteTopicsRequest::default()
        .with_topic_names(names.iter().map(|name| to_name(name)).collect())
        .with_timeout_ms(limits::KAFKA_OPERATION_TIMEOUT_MS);

    let response = cluster.call_controller(&request).await?;
    for topic in
        response.responses.iter().filter(|topic| topic.error_code != ResponseError::UnknownTopicOrPartition.code())
    {
        let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
        check(topic.error_code, &format!("cannot delete {}", cluster.name_topic(&name)))?;
    }
    Ok(())
}
