//! Tenant mapping, authentication and limits between an entry point and its members.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tricord_fragment::{Fragment, FragmentBody, LabelQuery, QueryLimits};
use tricord_testkit::{SingleProcess, eventually};

use super::{BINARY, EntryPoint, TIMEOUT, header, local_member, query_lines, remote_member};

const READ_TOKEN: &str = "token-of-the-entry-point";
const WRITE_TOKEN: &str = "token-of-the-collector";
const FRAGMENT_PATH: &str = "/api/v1/federation/fragment";

fn member_with_token(name: &str, server: &SingleProcess, token: &str, tenants: Value) -> Value {
    let mut member = remote_member(name, &[server]);
    member["authorization"] = json!({ "credentials": token });
    member["tenants"] = tenants;
    member
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_reach_only_the_members_that_they_are_mapped_to() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let grant = |token: &str, right: &str| {
        let hash = hex::encode(Sha256::digest(token));
        json!({ "sha256": [hash], "tenants": ["a", "b"], "rights": [right] })
    };
    let access = dir.path().join("access.yaml");
    let tokens =
        json!({ "tokens": { "read": grant(READ_TOKEN, "read"), "write": grant(WRITE_TOKEN, "write") } });
    std::fs::write(&access, tokens.to_string())?;
    let member =
        SingleProcess::builder(BINARY).flags([format!("--access={}", access.display())]).start().await?;
    let authorization = format!("Bearer {WRITE_TOKEN}");
    for (tenant, sample) in [("a", "orders 1\n"), ("b", "orders 2\n")] {
        let headers = [("Authorization", authorization.as_str()), ("X-Scope-OrgID", tenant)];
        member.client().post("/api/v1/import/prometheus", &headers, sample).await?.success()?;
    }
    let members = [
        member_with_token("eu", &member, READ_TOKEN, json!({ "shop": "a", "pay": "b" })),
        member_with_token("write-token", &member, WRITE_TOKEN, json!({ "denied": "a" })),
        member_with_token("other-tenant", &member, READ_TOKEN, json!({ "denied": "c" })),
    ];
    let entry = EntryPoint::start(&members, &[]).await?;
    let client = |tenant: &str| entry.client().with_tenant(tenant);
    client("bank").import("orders 5\n").await?;

    ensure!(query_lines(&client("shop"), "orders").await? == [r#"orders{__cluster__="eu"} 1"#]);
    ensure!(client("bank").value("orders", None).await? == 5.0);
    let combined =
        query_lines(&client("bank|pay|shop"), "sum by (__cluster__, __tenant_id__) (orders)").await?;
    let expected = [
        r#"{__cluster__="eu",__tenant_id__="pay"} 2"#,
        r#"{__cluster__="eu",__tenant_id__="shop"} 1"#,
        r#"{__tenant_id__="bank"} 5"#,
    ];
    ensure!(combined == expected, "{combined:?}");

    let status = client("shop").get("/api/v1/status/federation", &[]).await?.json()?;
    let eu = json!({ "name": "eu", "kind": "tricord", "local": false, "healthy": true });
    ensure!(status["data"] == json!({ "label": "__cluster__", "members": [eu] }), "{status}");
    let status = client("bank").get("/api/v1/status/federation", &[]).await?.json()?;
    ensure!(status["data"]["members"] == json!([]), "{status}");
    let select_eu = [("X-Tricord-Clusters", "eu")];
    client("shop").post("/api/v1/query?query=orders", &select_eu, "").await?.success()?;
    let unknown = client("bank").post("/api/v1/query?query=orders", &select_eu, "").await?;
    ensure!(unknown.status == 400 && unknown.text().contains("unknown cluster"), "{}", unknown.text());

    let denied = client("denied")
        .get("/api/v1/query", &[("query", "orders"), ("partial_response", "allow")])
        .await?
        .success()?;
    ensure!(header(&denied, "x-tricord-missing-clusters") == "other-tenant,write-token", "{}", denied.text());
    ensure!(member.client().post(FRAGMENT_PATH, &[], "").await?.status == 401);
    let log = entry.server.log();
    ensure!(log.contains("403 Forbidden") && !log.contains("token-of-the"), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn member_applies_its_own_limits_and_reads_only_its_own_data() -> Result<()> {
    let inner = SingleProcess::start(BINARY).await?;
    inner.client().import("orders 1\n").await?;
    let flags = ["--proxy-max-series=2".to_owned(), "--proxy-enable-admin-api".to_owned()];
    let middle =
        EntryPoint::start(&[local_member("self"), remote_member("inner", &[&inner])], &flags).await?;
    middle.client().import("orders 2\nitems{id=\"1\"} 1\nitems{id=\"2\"} 1\nitems{id=\"3\"} 1\n").await?;
    let entry = EntryPoint::start(&[remote_member("middle", &[&middle.server])], &[]).await?;

    ensure!(query_lines(&entry.client(), "orders").await? == [r#"orders{__cluster__="middle"} 2"#]);
    let nested = entry.client().get_json("/api/v1/query", &[("query", "orders")]).await?;
    ensure!(nested["warnings"].to_string().contains("such as inner"), "{nested}");
    let limited = entry.client().get("/api/v1/query", &[("query", "items")]).await?;
    ensure!(limited.status == 422 && limited.text().contains("cluster middle: "), "{}", limited.text());

    let everything = LabelQuery { matchers: Vec::new(), start_ms: 0, end_ms: i64::MAX / 4, limit: 0 };
    let tagged =
        FragmentBody::Tagged { tags: Default::default(), body: Box::new(FragmentBody::Series(everything)) };
    let fragment = Fragment {
        now_ms: 0,
        horizon_ms: 0,
        expired_logs: Vec::new(),
        limits: QueryLimits::default(),
        body: tagged,
    };
    for (tenant, body, expected) in [
        ("default", fragment.encode()?, "this kind of fragment is not federated"),
        ("default/documents", fragment.encode()?, "is not valid"),
        ("default", b"\x01garbage".to_vec(), "cannot read a fragment"),
    ] {
        let response = middle.client().with_tenant(tenant).post(FRAGMENT_PATH, &[], body).await?;
        ensure!(response.status == 400 && response.text().contains(expected), "{}", response.text());
    }

    // These deletes are meant for another cluster, and must not remove the local series.
    for parameters in [
        [("match[]", r#"orders{__cluster__!="self"}"#), ("clusters", "")],
        [("match[]", "orders"), ("clusters", "inner")],
    ] {
        let response = middle.client().post_form("/api/v1/admin/tsdb/delete_series", &parameters).await?;
        ensure!(
            response.status == 400 && response.text().contains("only to the local"),
            "{}",
            response.text()
        );
    }

    let reloaded = json!({ "members": [remote_member("inner", &[&inner])] });
    std::fs::write(entry.dir.path().join("federation.yaml"), reloaded.to_string())?;
    eventually(TIMEOUT, || async {
        let lines = query_lines(&entry.client(), "orders").await?;
        ensure!(lines == [r#"orders{__cluster__="inner"} 1"#], "{lines:?}");
        Ok(())
    })
    .await
}
