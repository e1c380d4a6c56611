//! The configuration in `deploy/` is valid.

use super::read;
use crate::serve::settings;

/// The configuration in `deploy/`, by member: names and values of variables.
fn deployed() -> Vec<(&'static str, Vec<(String, String)>)> {
    use yaml_serde::Value;
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => panic!("a variable must be text, quoted where it looks like something else: {other:?}"),
    };
    let mut all = Vec::new();
    let mut compose: Value = yaml_serde::from_str(include_str!("../../../../../deploy/store/compose.yaml")).unwrap();
    compose.apply_merge().unwrap();
    for (_, service) in compose["services"].as_mapping().unwrap() {
        let variables = service["environment"].as_mapping().unwrap();
        all.push(("compose.yaml", variables.iter().map(|(name, value)| (text(name), text(value))).collect()));
    }
    let set = include_str!("../../../../../deploy/store/statefulset.yaml").split("\n---\n").last().unwrap();
    let set: Value = yaml_serde::from_str(set).unwrap();
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    for ordinal in 0..set["spec"]["replicas"].as_u64().unwrap() {
        let name = format!("eyrie-{ordinal}");
        let value = |entry: &Value| match &entry["value"] {
            Value::String(text) => text.replace("$(ETCD_NAME)", &name),
            _ => name.clone(),
        };
        let variables =
            container["env"].as_sequence().unwrap().iter().map(|entry| (text(&entry["name"]), value(entry)));
        all.push(("statefulset.yaml", variables.collect()));
    }
    all
}

#[test]
fn what_is_deployed_starts() {
    let all = deployed();
    assert_eq!(all.len(), 6);
    for (file, variables) in all {
        let variables: Vec<_> = variables
            .iter()
            .map(|(name, value)| (name.as_str(), if name == "ETCD_DATA_DIR" { "/nowhere" } else { value.as_str() }))
            .collect();
        let given = read("", &variables, "").unwrap_or_else(|stop| panic!("{file}: {stop:?}"));
        assert_eq!(given.notes, [], "{file}: a variable is not known, or has no effect");
        let config = settings::config(&given).unwrap_or_else(|why| panic!("{file}: {why:?}"));
        assert_eq!(config.initial_cluster.len(), 3, "{file}");
        assert!(
            config
                .initial_cluster
                .iter()
                .any(|(name, url)| *name == config.name && config.initial_advertise_peer_urls == [url.as_str()]),
            "{file}"
        );
    }
}
