//! Tests EC2 discovery against a mock of the AWS APIs on loopback. Every source has static keys and explicit
//! endpoints, so that no test depends on the environment or contacts another server.

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post, put};
use parking_lot::Mutex;

use super::*;
use crate::polling::testing::{describe, fetch, serve};

const ZONES: &str = r#"<DescribeAvailabilityZonesResponse><availabilityZoneInfo>
    <item><zoneName>test-1a</zoneName><zoneId>t1-az3</zoneId><messageSet/></item>
</availabilityZoneInfo></DescribeAvailabilityZonesResponse>"#;
const FIRST_PAGE: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<DescribeInstancesResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/">
    <reservationSet><item><ownerId>007</ownerId><groupSet/><instancesSet>
        <item>
            <instanceId>i-1</instanceId><imageId>ami-1</imageId><instanceType>m5.large</instanceType>
            <instanceState><code>16</code><name>running</name></instanceState>
            <instanceLifecycle>spot</instanceLifecycle><architecture>arm64</architecture><platform>windows</platform>
            <placement><availabilityZone>test-1a</availabilityZone><groupName/></placement>
            <privateIpAddress>192.0.2.1</privateIpAddress><privateDnsName>in.test</privateDnsName>
            <ipAddress>198.51.100.1</ipAddress><dnsName>out.test</dnsName>
            <vpcId>vpc-1</vpcId><subnetId>s-2</subnetId>
            <networkInterfaceSet>
                <item><subnetId>s-2</subnetId><ipv6AddressesSet/></item>
                <item><subnetId>s-1</subnetId></item>
                <item><subnetId>s-2</subnetId></item>
            </networkInterfaceSet>
            <tagSet><item><key>aws:team</key><value>R&amp;D</value></item><item><key>e</key><value/></item></tagSet>
        </item>
        <item><instanceId>i-terminated</instanceId><privateDnsName/><networkInterfaceSet/></item>
    </instancesSet></item></reservationSet>
    <nextToken>a+b=</nextToken>
</DescribeInstancesResponse>"#;
const LAST_PAGE: &str = r#"<DescribeInstancesResponse><reservationSet><item><instancesSet><item>
    <instanceId>i-2</instanceId><vpcId>vpc-1</vpcId>
    <networkInterfaceSet><item>
        <subnetId>s-3</subnetId><attachment><deviceIndex>1</deviceIndex></attachment>
        <ipv6AddressesSet>
            <item><ipv6Address>2001:db8::1</ipv6Address><isPrimaryIpv6>false</isPrimaryIpv6></item>
            <item><ipv6Address>2001:db8::2</ipv6Address><isPrimaryIpv6>true</isPrimaryIpv6></item>
        </ipv6AddressesSet>
    </item></networkInterfaceSet>
</item></instancesSet></item></reservationSet></DescribeInstancesResponse>"#;
const SESSION: &str = r#"<AssumeRoleResponse><AssumeRoleResult><Credentials>
    <AccessKeyId>role-key</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>
</Credentials></AssumeRoleResult></AssumeRoleResponse>"#;
const DENIAL: &str = "<Response><Errors><Error><Code>UnauthorizedOperation</Code><Message>m</Message></Error></Errors></Response>";

/// The requests to a mock, each as `KEY/REGION/SERVICE[/TOKEN] FORM`.
type RequestLog = Arc<Mutex<Vec<String>>>;

fn respond(form: &str) -> (StatusCode, &'static str) {
    let responses = [
        ("Action=AssumeRole", StatusCode::OK, SESSION),
        ("Action=DescribeAvailabilityZones", StatusCode::OK, ZONES),
        ("Name=denied", StatusCode::FORBIDDEN, DENIAL),
        ("Name=html", StatusCode::OK, "<html><body>Sign in</body></html>"),
        (
            "Name=none",
            StatusCode::OK,
            "<DescribeInstancesResponse><reservationSet/></DescribeInstancesResponse>",
        ),
        ("NextToken=", StatusCode::OK, LAST_PAGE),
    ];
    let response = responses.into_iter().find(|(part, _, _)| form.contains(*part));
    response.map_or((StatusCode::OK, FIRST_PAGE), |(_, status, body)| (status, body))
}

fn describe_signer(headers: &HeaderMap) -> String {
    let authorization = headers["authorization"].to_str().unwrap();
    let scope: Vec<&str> =
        authorization.strip_prefix("AWS4-HMAC-SHA256 Credential=").unwrap().split('/').collect();
    let mut parts = vec![scope[0], scope[2], scope[3]];
    parts.extend(headers.get("x-amz-security-token").map(|token| token.to_str().unwrap()));
    parts.join("/")
}

/// Starts a mock of EC2, STS and the metadata service, and returns a source that uses it.
async fn start(settings: &str) -> (PolledSource<Ec2Api>, RequestLog) {
    let requests = RequestLog::default();
    let log = Arc::clone(&requests);
    let call = move |headers: HeaderMap, form: String| {
        log.lock().push(format!("{} {form}", describe_signer(&headers)));
        std::future::ready(respond(&form))
    };
    let region = |headers: HeaderMap| {
        std::future::ready(if headers["x-aws-ec2-metadata-token"] == "session" { "test-2" } else { "" })
    };
    let router = Router::new()
        .route("/", post(call))
        .route("/latest/api/token", put(|| async { "session" }))
        .route("/latest/meta-data/placement/region", get(region));
    let server = serve(router).await;

    let text = format!(
        "{{endpoint: 'http://{server}', region: test-1, access_key: key, secret_key: s, {settings}}}"
    );
    let mut source =
        tricord_yaml::from_str::<Ec2SdConfig>(&text).unwrap().into_source(Path::new("")).unwrap();
    if let Some(role) = &mut source.api.credentials.role {
        role.endpoint.clone_from(&source.api.endpoint);
    }
    (source, requests)
}

#[tokio::test]
async fn instances_of_all_pages_have_the_labels_of_prometheus() {
    let (source, requests) = start("profile: unused, filters: [{name: 'tag:a', values: [b, c d]}]").await;

    let targets = fetch(&source).await.unwrap();

    let expected = [
        "192.0.2.1:80 ami=ami-1 architecture=arm64 availability_zone=test-1a availability_zone_id=t1-az3 \
         instance_id=i-1 instance_lifecycle=spot instance_state=running instance_type=m5.large owner_id=007 \
         platform=windows primary_subnet_id=s-2 private_dns_name=in.test private_ip=192.0.2.1 \
         public_dns_name=out.test public_ip=198.51.100.1 region=test-1 subnet_id=,s-2,s-1, tag_aws_team=R&D \
         vpc_id=vpc-1",
        "[2001:db8::2]:80 default_ipv6_address=2001:db8::2 instance_id=i-2 ipv6_addresses=,2001:db8::1,2001:db8::2, \
         primary_ipv6_addresses=,,2001:db8::2, region=test-1 subnet_id=,s-3, vpc_id=vpc-1",
    ];
    assert_eq!(describe(&targets, "__meta_ec2_"), expected);
    assert_eq!(
        requests.lock()[2],
        "key/test-1/ec2 Action=DescribeInstances&Version=2016-11-15&MaxResults=1000&Filter.1.Name=tag%3Aa\
         &Filter.1.Value.1=b&Filter.1.Value.2=c+d&NextToken=a%2Bb%3D"
    );
}

#[tokio::test]
async fn refreshes_reuse_the_assumed_role_and_the_zones() {
    let (source, requests) = start("role_arn: r, external_id: e, filters: [{name: none, values: [a]}]").await;
    let client = HttpClient::new(source.http.clone());
    let mut cache = Ec2Cache::default();

    for _ in 0..2 {
        assert!(source.api.fetch_targets(&client, &mut cache).await.unwrap().is_empty());
    }

    let list = "role-key/test-1/ec2/t Action=DescribeInstances&Version=2016-11-15&MaxResults=1000\
                &Filter.1.Name=none&Filter.1.Value.1=a";
    let expected = [
        "key/test-1/sts Action=AssumeRole&Version=2011-06-15&RoleArn=r&RoleSessionName=tricord&ExternalId=e",
        "role-key/test-1/ec2/t Action=DescribeAvailabilityZones&Version=2016-11-15",
        list,
        list,
    ];
    assert_eq!(*requests.lock(), expected);
}

#[tokio::test]
async fn the_region_can_come_from_the_metadata_service() {
    // The binary installs the provider at startup.
    let _ = tricord_auth::crypto_provider().install_default();
    let (mut source, _) = start("port: 9100").await;
    source.api.region = RegionSource::InstanceMetadata(source.api.endpoint.clone().unwrap());

    let targets = fetch(&source).await.unwrap();

    assert_eq!(targets[0]["__meta_ec2_region"], "test-2");
    assert_eq!(targets[0]["__address__"], "192.0.2.1:9100");
}

#[tokio::test]
async fn rejections_other_documents_and_invalid_keys_are_errors() {
    for (filter, key, expected) in [
        ("denied", "key", "DescribeInstances: server responded with 403 Forbidden: UnauthorizedOperation"),
        ("html", "key", "DescribeInstances: invalid response"),
        ("none", "key\n", "contains a line break"),
    ] {
        let (mut source, _) = start(&format!("filters: [{{name: {filter}, values: [a]}}]")).await;
        source.api.credentials.keys.as_mut().unwrap().id = key.to_owned();

        let error = fetch(&source).await.unwrap_err();
        assert!(error.contains(expected), "{filter}: {error}");
    }
}
