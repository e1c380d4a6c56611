//! Finds the queue that Milvus has switched to, in Milvus's own settings. `milvus.queue` still names the one before.

use std::path::Path;

use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::setup::find_queue_secret;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::{TimelineId, UnixMillis};
use eyrie_deployment::init::config::fill_in;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{QueueConfig, kind_of_type};
use eyrie_milvus_settings::{FILES, Layers, Mode, Queue};
use eyrie_object_storage::bucket::{Secret, SecretSource};
use yaml_serde::Mapping;

/// Replaces `milvus.queue` by the queue that the backup has last read in its place, so that a restore does not undo a
/// switch. Changes nothing if that queue cannot be found; the configured one can take the same rows.
pub async fn apply_queue_switch(config: &mut Config, archive: &Archive, timeline: Option<TimelineId>) {
    let Some(section) = config.milvus.as_mut().filter(|section| section.queue.is_some()) else { return };
    if let Some(queue) = find_switched(section, archive, timeline).await {
        section.queue = Some(queue);
    }
}

/// The queue of this kind: the configured one, or else that in Milvus's settings.
///
/// # Errors
/// These are not known, or do not describe a queue that can be read.
pub fn locate_queue(section: &MilvusSection, kind: QueueKind) -> Result<QueueConfig> {
    if let Some(configured) = section.queue.as_ref().filter(|configured| configured.kind() == kind) {
        return Ok(configured.clone());
    }

    let path = section.settings.as_deref().ok_or_else(|| "`milvus.settings` is not set".to_owned());
    path.and_then(read_layers).and_then(|layers| resolve_queue(layers, kind)).map_err(|why| {
        let name = kind.setting();
        let cause = format!("Milvus uses {name} as its message queue, and the backup cannot find that queue: {why}");
        let next = format!("set `milvus.queue` in eyrie.yaml to this {name}, and restart the backup");
        Error::new(ErrorKind::SourceConfig, cause).advise(next)
    })
}

async fn find_switched(
    section: &MilvusSection,
    archive: &Archive,
    timeline: Option<TimelineId>,
) -> Option<QueueConfig> {
    let catalog = archive.read_recent_catalog().await.ok()?.catalog;
    // a store that has come back empty knows nothing of the switch
    let mut lines = catalog.timelines().rev().filter(|line| timeline.is_none_or(|wanted| line.id <= wanted));
    let (line, log) =
        lines.find_map(|line| Some((line, line.rows.logs.iter().rfind(|log| !log.channels.is_empty())?)))?;
    let switched = log.mark.switched.as_ref()?;
    if switched.configured != section.queue.as_ref()?.type_name() {
        return None;
    }

    let kind = kind_of_type(&switched.queue)?;
    if let Ok(queue) = locate_queue(section, kind) {
        return Some(queue);
    }

    // Milvus's settings were lost with its machine
    let setup = archive.read_setup(&catalog, line.id, UnixMillis(i64::MAX)).await.ok()??;
    let mut layers = Layers::default();
    layers.add_yaml("the archive", &setup.milvus.to_yaml()).ok()?;
    let mut queue = resolve_queue(layers, kind).ok()?;
    if let Some((secret, variable)) = find_queue_secret(&mut queue) {
        *secret = SecretSource::Env(variable.to_owned());
    }
    (!setup.milvus.values.is_empty()).then_some(queue)
}

/// Reads a file, and those beside it that Milvus reads too. Unlike for `init`, each may have only a few settings: the
/// image's defaults apply to all others.
fn read_layers(path: &Path) -> Result<Layers, String> {
    let mut files = FILES.map(|name| path.with_file_name(name));
    if !files.iter().any(|file| file == path) {
        path.clone_into(&mut files[0]);
    }

    let mut layers = Layers::default();
    for file in files.iter().filter(|file| *file == path || file.exists()) {
        let name = file.display().to_string();
        let text = std::fs::read_to_string(file).map_err(|error| format!("cannot read {name}: {error}"))?;
        layers.add_yaml(&name, text.trim_start_matches('\u{feff}')).map_err(|error| error.what().to_owned())?;
    }
    Ok(layers)
}

fn resolve_queue(mut layers: Layers, kind: QueueKind) -> Result<QueueConfig, String> {
    layers.add_variable("MQ_TYPE", kind.setting());
    let settings = layers.resolve(Mode::Standalone).map_err(|error| error.what().to_owned())?;
    if let Queue::Other(description) = &settings.queue {
        return Err(format!("Eyrie does not read {description}"));
    }

    let mut sections = Mapping::new().into();
    let secrets = fill_in(&mut sections, &settings, Path::new(""));
    let mut queue: QueueConfig =
        yaml_serde::from_value(sections["milvus"]["queue"].clone()).map_err(|error| error.to_string())?;
    if let Some(source) = queue.secret_mut()
        && let Some((_, secret)) = secrets.iter().find(|(name, _)| *source == SecretSource::File(name.into()))
    {
        *source = SecretSource::Given(Secret::new(secret.as_str()));
    }
    queue.check().map_err(|error| error.cause)?;
    Ok(queue)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(settings: &str, kind: QueueKind) -> Result<QueueConfig, String> {
        let mut layers = Layers::default();
        layers.add_yaml("user.yaml", &format!("mq: {{type: rocksmq}}\n{settings}")).unwrap();
        resolve_queue(layers, kind)
    }

    #[test]
    fn a_broker_is_found_with_its_login_although_the_settings_choose_another_queue() {
        let settings =
            "kafka: {brokerList: 'k:1', securityProtocol: SASL_PLAINTEXT, saslUsername: u, saslPassword: heron-7}";
        let mut queue = resolve(settings, QueueKind::Kafka).unwrap();

        assert_eq!(queue.to_string(), "kafka://k:1");
        assert_eq!(queue.secret_mut().cloned(), Some(SecretSource::Given(Secret::new("heron-7"))));
    }

    #[test]
    fn a_woodpecker_service_is_found_if_milvus_has_a_bucket() {
        let service = "woodpecker: {storage: {type: service}}";
        assert_eq!(resolve(service, QueueKind::Woodpecker), Ok(QueueConfig::Woodpecker));

        let refusal =
            resolve(&format!("{service}\ncommon: {{storageType: local}}"), QueueKind::Woodpecker).unwrap_err();
        assert!(refusal.contains("`service`"), "{refusal}");
    }
}
