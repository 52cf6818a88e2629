//! Chooses the host of a bucket. The broker's configuration takes precedence over the `AWS_` variables.

use crate::location::Server;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use runtime::objects::Error;

/// Whether the endpoint is one of Alibaba OSS or Tencent COS, which need virtual-hosted requests.
pub(super) fn is_oss_or_cos(server: &Server) -> bool {
    let host = server
        .endpoint
        .as_ref()
        .and_then(|url| url.domain())
        .unwrap_or_default();
    let is_oss = host.ends_with(".aliyuncs.com") && host.trim_start_matches("s3.").starts_with("oss-");
    let is_tencent = host.ends_with(".myqcloud.com") || host.ends_with(".tencentcos.cn");
    is_oss || is_tencent && matches!(host.split('.').next(), Some("cos" | "cos-internal"))
}

/// `builder` holds the `AWS_` variables, if the broker uses them.
pub(super) fn configure(mut builder: AmazonS3Builder, server: &Server) -> Result<AmazonS3Builder, Error> {
    let is_virtual_hosted = server.is_virtual_hosted || is_oss_or_cos(server);
    if is_virtual_hosted && server.endpoint.as_ref().is_some_and(|url| url.domain().is_none()) {
        return Err(Error::Refused(
            "objectStoreVirtualHosted=true does not work with an IP address; fix: remove that key, or use a host name"
                .to_owned(),
        ));
    }
    if !server.region.is_empty() {
        builder = builder.with_region(&server.region);
    }
    let mut endpoint = server.endpoint.as_ref().map(ToString::to_string);
    // The library knows only amazonaws.com.
    let region = builder.get_config_value(&Key::Region).unwrap_or_default();
    if region.starts_with("cn-") && endpoint.as_ref().is_none_or(|url| url.contains(".amazonaws.com.cn")) {
        let lacks = |key| builder.get_config_value(&key).is_none();
        if lacks(Key::Endpoint) && lacks(Key::S3Endpoint) {
            endpoint.get_or_insert_with(|| format!("https://s3.{region}.amazonaws.com.cn"));
        }
        if lacks(Key::StsEndpoint) {
            builder = builder.with_config(Key::StsEndpoint, format!("https://sts.{region}.amazonaws.com.cn"));
        }
    }
    if let Some(mut endpoint) = endpoint {
        if is_virtual_hosted {
            endpoint = endpoint.replacen("://", &format!("://{}.", server.bucket), 1);
        }
        // The library prefers this key to `Key::Endpoint`.
        builder = builder.with_config(Key::S3Endpoint, endpoint.trim_end_matches('/'));
    }
    Ok(builder
        .with_bucket_name(&server.bucket)
        .with_virtual_hosted_style_request(is_virtual_hosted))
}

/// These tests create no client, so they send nothing.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::tests::server;

    fn value(key: Key, lines: &str, variables: &[(&str, &str)]) -> String {
        let mut builder = AmazonS3Builder::new();
        for (name, value) in variables {
            builder = builder.with_config(name.to_lowercase().parse().unwrap(), *value);
        }
        let builder = configure(builder, &server(lines)).unwrap();
        builder.get_config_value(&key).unwrap_or_default()
    }

    #[test]
    fn aws_china_alibaba_oss_and_tencent_cos_have_their_own_hosts() {
        for (lines, url) in [
            ("objectStoreRegion=eu-central-1", ""),
            ("objectStoreRegion=cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn"),
            (
                "objectStoreRegion=cn-northwest-1 objectStoreVirtualHosted=true",
                "https://b.s3.cn-northwest-1.amazonaws.com.cn",
            ),
            (
                "objectStoreRegion=cn-hangzhou objectStoreEndpoint=oss-cn-hangzhou.aliyuncs.com",
                "https://b.oss-cn-hangzhou.aliyuncs.com",
            ),
            (
                "objectStoreEndpoint=s3.oss-cn-beijing-internal.aliyuncs.com",
                "https://b.s3.oss-cn-beijing-internal.aliyuncs.com",
            ),
            (
                "objectStoreEndpoint=cos.ap-beijing.myqcloud.com",
                "https://b.cos.ap-beijing.myqcloud.com",
            ),
            ("objectStoreEndpoint=oss-1.example", "https://oss-1.example"),
        ] {
            assert_eq!(
                value(Key::S3Endpoint, &format!("tieredStoreUrl=s3://b {lines}"), &[]),
                url
            );
        }
        let of_role = value(
            Key::StsEndpoint,
            "tieredStoreUrl=s3://b",
            &[("AWS_REGION", "cn-north-1")],
        );
        assert_eq!(of_role, "https://sts.cn-north-1.amazonaws.com.cn");
    }

    #[test]
    fn variables_apply_only_where_the_configuration_has_no_value() {
        let variables = [
            ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:2"),
            ("AWS_REGION", "cn-north-1"),
        ];
        for (key, lines, expected) in [
            (Key::S3Endpoint, "http://127.0.0.1:1/b", "http://127.0.0.1:1"),
            (
                Key::S3Endpoint,
                "s3://b objectStoreEndpoint=http://127.0.0.1:1",
                "http://127.0.0.1:1",
            ),
            (Key::S3Endpoint, "s3://b", "http://127.0.0.1:2"),
            (Key::Region, "s3://b objectStoreRegion=eu-west-1", "eu-west-1"),
        ] {
            assert_eq!(value(key, &format!("tieredStoreUrl={lines}"), &variables), expected);
        }
    }

    #[test]
    fn an_ip_address_cannot_be_virtual_hosted() {
        let server = server("tieredStoreUrl=http://[::1]:1/b objectStoreVirtualHosted=true");
        assert!(matches!(
            configure(AmazonS3Builder::new(), &server),
            Err(Error::Refused(_))
        ));
    }
}
