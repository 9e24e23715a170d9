//! Tests of the links from a profile's functions to their source code.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_testkit::{SingleProcess, TestProfile};

use crate::BINARY;

const PATH: &str = "/api/v1/source_links";

#[tokio::test(flavor = "multi_thread")]
async fn frames_link_to_the_revision_of_the_newest_profile() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).start().await?;
    let client = tricord.client();
    let now_ms = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    for (age_ms, revision) in [(60_000, "v1"), (30_000, "v2")] {
        let labels = [
            ("service_name", "cart"),
            ("service_repository", "https://github.com/acme/shop"),
            ("service_git_ref", revision),
        ];
        client.push_profile(&labels, &TestProfile::cpu(now_ms - age_ms).with_stacks("main;parse 1")).await?;
    }
    let parameters = |query: &'static str| {
        let application = [("function", "parse"), ("file", "/app/cart.py"), ("line", "5")];
        let library = [("function", "loads"), ("file", "/usr/lib/python3.11/json.py"), ("line", "9")];
        let mut parameters = vec![("query", query)];
        parameters.extend(library.into_iter().chain(application));
        parameters
    };
    let cart = r#"{service_name="cart"}"#;
    for (query, revision) in [(cart, "v2"), (r#"{service_name="cart", vcs_ref_head_revision="v1"}"#, "v1")] {
        let url = format!("https://github.com/acme/shop/blob/{revision}/cart.py#L5");
        let link =
            json!({ "file": "/app/cart.py", "function": "parse", "path": "cart.py", "line": 5, "url": url });
        let result = client.api(PATH, &parameters(query)).await?;
        ensure!(result == json!({ "links": [link] }), "{result}");
    }
    let result = client.api(PATH, &parameters(r#"{service_name="other"}"#)).await?;
    ensure!(result == json!({ "links": [] }), "{result}");

    for (invalid, message) in
        [(parameters("{}"), "one service"), (parameters(cart)[..2].to_vec(), "each frame")]
    {
        let body = client.get(PATH, &invalid).await?.json()?;
        ensure!(body["error"].as_str().is_some_and(|error| error.contains(message)), "{body}");
    }
    Ok(())
}
