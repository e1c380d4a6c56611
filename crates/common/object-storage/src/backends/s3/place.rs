//! The location of a bucket: its server, its region, and the URLs of its objects.

use percent_encoding::utf8_percent_encode;

use crate::backends::http::{PATH, QUERY};
use crate::bucket::BucketConfig;

/// Stores that accept the bucket name only as part of the host name.
const BY_HOST: [&str; 2] = [".aliyuncs.com", ".myqcloud.com"];

/// The location of a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BucketAddress {
    /// Scheme and host without a trailing slash. `None` for the AWS endpoint of the region.
    endpoint: Option<String>,
    bucket: String,
    /// Whether the bucket name is part of the path.
    path_style: bool,
}

impl BucketAddress {
    /// Returns the location and, if known, the region: from the settings, the environment or the host name. `env` reads
    /// a variable.
    pub(super) fn of(
        config: &BucketConfig,
        bucket: &str,
        env: impl Fn(&str) -> Option<String>,
    ) -> (Self, Option<String>) {
        const ENDPOINTS: [&str; 4] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT", "AWS_S3_ENDPOINT"];
        let given = |value: Option<String>| value.filter(|value| !value.is_empty());
        let first = |names: &[&str]| names.iter().find_map(|name| given(env(name)));
        let endpoint = given(config.endpoint.clone()).or_else(|| first(&ENDPOINTS));
        let endpoint = endpoint.map(|endpoint| without_default_port(endpoint.trim_end_matches('/')).to_owned());
        let region = given(config.region.clone())
            .or_else(|| endpoint.as_deref().and_then(region_of).map(str::to_owned))
            .or_else(|| first(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let host = endpoint.as_deref().and_then(host_of).unwrap_or_default();
        let by_host = BY_HOST.iter().any(|domain| host.ends_with(domain));
        // The wildcard certificate *.s3.amazonaws.com does not cover bucket names that contain a dot.
        let path_style = config.path_style.unwrap_or((endpoint.is_some() && !by_host) || bucket.contains('.'));
        (Self { endpoint, bucket: bucket.to_owned(), path_style }, region)
    }

    /// The server, for messages and comparisons.
    pub(super) fn server(&self, region: &str) -> String {
        match &self.endpoint {
            Some(endpoint) => in_region(endpoint, region),
            None if region.starts_with("cn-") => format!("https://s3.{region}.amazonaws.com.cn"),
            None => format!("https://s3.{region}.amazonaws.com"),
        }
    }

    /// The URL of an object, or of the bucket if `key` is empty.
    pub(super) fn address(&self, region: &str, key: &str, query: &[(&str, &str)]) -> String {
        let server = self.server(region);
        let is_bucket = key.is_empty();
        let key = utf8_percent_encode(key, PATH);
        let mut address = match (self.path_style, server.split_once("://")) {
            (false, Some((scheme, host))) => format!("{scheme}://{}.{host}/{key}", self.bucket),
            _ => format!("{server}/{}{}{key}", self.bucket, if is_bucket { "" } else { "/" }),
        };
        for (n, (name, value)) in query.iter().enumerate() {
            let value = utf8_percent_encode(value, QUERY);
            address.push_str(&format!("{}{name}={value}", if n == 0 { '?' } else { '&' }));
        }
        address
    }
}

/// A public endpoint of AWS serves only the buckets of its own region. Any other is used as it is.
fn in_region(endpoint: &str, region: &str) -> String {
    let Some(host) = host_of(endpoint).filter(|host| host.starts_with("s3") && host.contains(".amazonaws.com")) else {
        return endpoint.to_owned();
    };
    let moved = match region_of(endpoint) {
        Some(own) if own == region => return endpoint.to_owned(),
        // newer regions have no host with a dash
        Some(own) => host.replacen(&format!("s3-{own}"), &format!("s3.{own}"), 1).replacen(own, region, 1),
        None if host == "s3.amazonaws.com" && region != "us-east-1" => format!("s3.{region}.amazonaws.com"),
        None => return endpoint.to_owned(),
    };
    endpoint.replacen(host, &moved, 1)
}

fn host_of(endpoint: &str) -> Option<&str> {
    endpoint.split_once("://")?.1.split([':', '/']).next()
}

/// The header `Host` is sent without it, and so must be signed without it.
fn without_default_port(endpoint: &str) -> &str {
    endpoint.strip_suffix(if endpoint.starts_with("https://") { ":443" } else { ":80" }).unwrap_or(endpoint)
}

/// The region in an AWS, Alibaba or Tencent host name: `s3.eu-west-1.amazonaws.com`, `s3-eu-west-1.…`,
/// `s3.dualstack.eu-west-1.…`, `oss-cn-beijing-internal.aliyuncs.com`.
fn region_of(endpoint: &str) -> Option<&str> {
    let host = host_of(endpoint)?;
    if let Some(name) = host.strip_suffix(".myqcloud.com") {
        return name.strip_prefix("cos.");
    }
    if let Some(name) = host.strip_suffix(".aliyuncs.com") {
        return name.rsplit('.').next().map(|name| name.trim_end_matches("-internal"));
    }
    let name = host.strip_suffix(".amazonaws.com").or_else(|| host.strip_suffix(".amazonaws.com.cn"))?;
    let last = name.rsplit('.').next()?;
    let region = last.strip_prefix("s3-fips-").or_else(|| last.strip_prefix("s3-")).unwrap_or(last);
    // Region names contain a dash and end in a digit, such as us-gov-west-1. Hosts without a region belong to the first
    // one.
    region.ends_with(|c: char| c.is_ascii_digit()).then_some(region).filter(|region| region.contains('-'))
}

/// Returns why a URL can't contain this name, if so: `.` and `..` are path segments with a special meaning.
pub(crate) fn no_address(key: &str) -> Option<&'static str> {
    let is_way = key.split('/').any(|part| matches!(part, "." | ".."));
    is_way.then_some("the name contains `.` or `..` as a part, which is not possible in a URL")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::BucketUrl;

    fn place(bucket: &str, endpoint: Option<&str>, variables: &[(&str, &str)]) -> (BucketAddress, Option<String>) {
        let url = BucketUrl::parse(&format!("s3://{bucket}")).unwrap();
        let config = BucketConfig { endpoint: endpoint.map(str::to_owned), ..BucketConfig::new(url) };
        BucketAddress::of(&config, bucket, |name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn the_region_stands_in_the_settings_or_in_the_hosts_name() {
        for (endpoint, region) in [
            ("https://s3.eu-central-1.amazonaws.com", Some("eu-central-1")),
            ("https://s3-eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("https://s3.dualstack.us-gov-west-1.amazonaws.com/", Some("us-gov-west-1")),
            ("https://s3.cn-north-1.amazonaws.com.cn", Some("cn-north-1")),
            ("https://s3.amazonaws.com", None),
            ("https://oss-cn-hangzhou-internal.aliyuncs.com", Some("oss-cn-hangzhou")),
            ("https://cos.ap-beijing.myqcloud.com:443", Some("ap-beijing")),
            ("https://s3.oss-cn-beijing.aliyuncs.com", Some("oss-cn-beijing")),
            ("http://minio-1:9000", None),
        ] {
            assert_eq!(place("b", Some(endpoint), &[("AWS_REGION", "")]).1.as_deref(), region, "{endpoint}");
        }
        assert_eq!(place("b", None, &[("AWS_DEFAULT_REGION", "eu-west-3")]).1.as_deref(), Some("eu-west-3"));
    }

    #[test]
    fn a_public_endpoint_of_aws_follows_the_region_of_the_bucket() {
        for (endpoint, server) in [
            ("https://s3.us-west-2.amazonaws.com", "https://s3.eu-south-2.amazonaws.com"),
            ("https://s3-us-west-2.amazonaws.com", "https://s3.eu-south-2.amazonaws.com"),
            ("https://s3.dualstack.us-west-2.amazonaws.com", "https://s3.dualstack.eu-south-2.amazonaws.com"),
            ("https://s3.amazonaws.com", "https://s3.eu-south-2.amazonaws.com"),
            ("https://s3.example.org", "https://s3.example.org"),
        ] {
            assert_eq!(place("b", Some(endpoint), &[]).0.server("eu-south-2"), server);
        }
    }

    #[test]
    fn addresses_have_names_byte_for_byte() {
        let (minio, _) = place("b", Some("http://minio:9000/"), &[]);
        assert_eq!(minio.address("x", "/media//1 +%?#é", &[]), "http://minio:9000/b//media//1%20%2B%25%3F%23%C3%A9");
        let query = [("list-type", "2"), ("prefix", "a/b c")];
        assert_eq!(minio.address("x", "", &query), "http://minio:9000/b?list-type=2&prefix=a%2Fb%20c");
        let (amazon, _) = place("b", None, &[]);
        assert_eq!(amazon.address("eu-west-1", "c", &[]), "https://b.s3.eu-west-1.amazonaws.com/c");
        assert_eq!(amazon.address("cn-north-1", "c", &[]), "https://b.s3.cn-north-1.amazonaws.com.cn/c");
        let (dotted, _) = place("my.bucket", None, &[]);
        assert_eq!(dotted.address("eu-west-1", "c", &[]), "https://s3.eu-west-1.amazonaws.com/my.bucket/c");
        let (alibaba, _) = place("b", Some("https://oss-cn-beijing.aliyuncs.com:443"), &[]);
        assert_eq!(alibaba.address("x", "c", &[]), "https://b.oss-cn-beijing.aliyuncs.com/c");
        assert!(no_address("a/../b").is_some() && no_address("./a").is_some() && no_address("a..b/.c").is_none());
    }
}
