//! What a running Milvus, its command line and its image say about its settings.

mod running;
mod visible;

use std::path::Path;

pub use running::RunningSettings;
pub use visible::VisibleSettings;

/// The word after `milvus run` in a command line, which may be a script.
pub(crate) fn find_role(line: &str) -> Option<String> {
    let words: Vec<&str> = line.split_whitespace().map(|word| word.trim_matches(['"', '\'', ';'])).collect();
    let call = words.windows(3).find(|call| Path::new(call[0]).ends_with("milvus") && call[1] == "run")?;
    Some(call[2].to_owned())
}

/// The release in the tag of an image, without its `v`: `2.5.4` of `milvusdb/milvus:v2.5.4-gpu`. A number that no
/// supported release has counts only for Milvus's own image.
pub(crate) fn version_of_image(image: &str) -> Option<String> {
    let name = image.split('@').next()?.rsplit('/').next()?;
    let tag = name.split_once(':')?.1.trim_start_matches('v');
    let version: String = tag.chars().take_while(|letter| letter.is_ascii_digit() || *letter == '.').collect();
    let is_release = match crate::recover::parse_release(&version)[..] {
        [2, 2..=9, ..] | [3, _, ..] => true,
        [_, _, ..] => image.contains("milvusdb/milvus:"),
        _ => false,
    };
    is_release.then_some(version)
}

#[cfg(test)]
mod tests {
    use eyrie_milvus_settings::Mode;

    use super::*;

    #[test]
    fn the_report_of_a_running_milvus_is_read_without_its_secrets() {
        let report = br#"{"etcdendpoints": "e:1[EnvironmentSource]", "etcdrootpath": "r[FileSource]",
        "pulsarauthparams": "token:hunter2[FileSource]", "miniosecretaccesskey": "*****"}"#;
        let running = RunningSettings::parse(report).unwrap();
        assert_eq!(running.resolve(Mode::Standalone).unwrap().etcd.endpoints, ["http://e:1"]);
        assert!(!format!("{running:?}").contains("hunter2"));
        assert_eq!(RunningSettings::parse(br#"{"etcdendpoints": "*****"}"#), None);
    }

    #[test]
    fn versions_come_from_tags() {
        assert_eq!(version_of_image("registry:5000/milvusdb/milvus:v2.5.4-gpu@sha256:12").as_deref(), Some("2.5.4"));
        assert_eq!(version_of_image("registry:5000/milvus"), None);
        for own_tag in ["milvus:latest", "team/milvus:1.4.0", "team/milvus:2.0.7", "team/milvus:2026.12"] {
            assert_eq!(version_of_image(own_tag), None);
        }
    }

    #[test]
    fn a_report_that_hides_the_bucket_is_not_used() {
        let parse = |bucket: &str| {
            let report =
                serde_json::json!({"etcdendpoints": "e:1[F]", "etcdrootpath": "r[F]", "miniobucketname": bucket});
            RunningSettings::parse(report.to_string().as_bytes()).is_some()
        };
        assert_eq!(["b[F]", "*****", "*****[F]"].map(parse), [true, false, false]);
    }
}
