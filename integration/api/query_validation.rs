//! Tests of the routes from which editors get syntax errors, and of the position format of each language.

use anyhow::{Result, ensure};
use tricord_testkit::SingleProcess;

use crate::BINARY;

#[tokio::test(flavor = "multi_thread")]
async fn syntax_errors_have_a_line_and_column_in_every_language() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let client = single.client();
    for (prefix, valid, invalid, expected) in [
        ("/api/v1", "up", "up +\n  *", "invalid parameter \"query\": 2:3: parse error: "),
        ("/loki/api/v1", "{a=\"b\"}", "{a=\"b\"} |=\n  )", "parse error at line 2, col 3: "),
        ("/tempo/api", "{ .a = 1 }", "{ .a =\n  ) }", "invalid TraceQL query: line 2, character 3: "),
    ] {
        let path = format!("{prefix}/format_query");
        let formatted = client.api(&path, &[("query", valid)]).await?;
        ensure!(formatted == valid, "{path}: {formatted}");
        let response = client.post_form(&path, &[("query", invalid)]).await?;
        let body = response.json()?;
        let has_position = body["error"].as_str().is_some_and(|message| message.starts_with(expected));
        ensure!(response.status == 400 && has_position, "{path}: {body}");
    }
    let response = client.get("/tempo/api/format_query", &[("q", "{.a=1}")]).await?.success()?;
    ensure!(response.json()?["data"] == "{ .a = 1 }", "{}", response.text());
    Ok(())
}
