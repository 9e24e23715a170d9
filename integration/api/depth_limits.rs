//! The deepest queries that the parsers accept must not overflow a stack in the proxy or on a data node. The
//! development build has the largest stack frames.

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, TestSpan};

use crate::BINARY;

/// A depth that exceeds the limits of all languages.
const EXCESSIVE_DEPTH: usize = 2048;

/// In a pattern, the text between each pair of `~` signs is repeated once per level.
const PROMQL_PATTERNS: &[&str] = &[
    "~(~up~)~",
    "~abs(~up~)~",
    "~sum(~up~)~",
    "~sum(~up~ + 1 + 1)~",
    "up~ + 1~",
    "sum(up~ + up~)",
    "~max_over_time(~up~[1s:1s])~",
];
const LOGQL_PATTERNS: &[&str] = &[
    r#"~sum(~rate({job="a"}[5m])~)~"#,
    r#"rate({job="a"}[5m])~ + 1~"#,
    r#"{job="a"} | ~(x="1" or ~job="a"~)~"#,
    r#"{job="a"} | line_format "{{ ~(print ~.job~)~ }}""#,
];
const TRACEQL_PATTERNS: &[&str] = &[
    "{ ~!(~duration > 0s~)~ }",
    "{ duration~ + 1s~ > 0s }",
    "{ duration > 0s }~ && { }~",
    "~({ } || ~{ }~)~",
];
#[cfg(feature = "sql")]
const SQL_PATTERNS: &[&str] =
    &["SELECT ~abs(~time_ns~)~ FROM logs", "SELECT time_ns > 0~ OR time_ns > 1~ FROM logs"];

/// A route that takes a query.
struct QueryRoute {
    path: &'static str,
    parameter: &'static str,
    patterns: &'static [&'static str],
}

const ROUTES: &[QueryRoute] = &[
    QueryRoute { path: "/api/v1/query", parameter: "query", patterns: PROMQL_PATTERNS },
    QueryRoute { path: "/api/v1/explain", parameter: "query", patterns: PROMQL_PATTERNS },
    QueryRoute { path: "/api/v1/parse_query", parameter: "query", patterns: PROMQL_PATTERNS },
    QueryRoute { path: "/loki/api/v1/query_range", parameter: "query", patterns: LOGQL_PATTERNS },
    QueryRoute { path: "/tempo/api/search", parameter: "q", patterns: TRACEQL_PATTERNS },
    #[cfg(feature = "sql")]
    QueryRoute { path: "/api/v1/sql", parameter: "query", patterns: SQL_PATTERNS },
];

impl QueryRoute {
    /// Returns whether the query succeeds. Any failure other than a client error fails the test.
    async fn accepts(&self, proxy: &TestClient, pattern: &str, depth: usize) -> Result<bool> {
        let parts = pattern.split('~').zip([1, depth].into_iter().cycle());
        let query: String = parts.map(|(text, count)| text.repeat(count)).collect();

        let description = format!("{} with {pattern} at depth {depth}", self.path);
        let response = proxy.get(self.path, &[(self.parameter, &query)]).await;
        let response = response.with_context(|| description.clone())?;

        ensure!(response.status < 500, "{description}: {} {:.300}", response.status, response.text());
        Ok(response.status == 200)
    }

    /// Finds the greatest accepted depth by bisection.
    async fn find_limit(&self, proxy: &TestClient, pattern: &str) -> Result<usize> {
        let mut accepted = 0;
        let mut rejected = EXCESSIVE_DEPTH;

        while accepted + 1 < rejected {
            let depth = accepted.midpoint(rejected);
            if self.accepts(proxy, pattern, depth).await? {
                accepted = depth;
            } else {
                rejected = depth;
            }
        }
        Ok(accepted)
    }
}

/// Writes a sample, a log line and a trace of one pod.
pub(super) async fn write_each_signal(ingester: &TestClient, pod: &str) -> Result<()> {
    let time_ns = (tricord_runtime::now_ms() - 30_000) * 1_000_000;
    ingester.import(&format!("up{{pod={pod:?}}} 1\n")).await?;
    ingester.push_line(&[("job", "a"), ("pod", pod)], time_ns, "line").await?;

    let span = TestSpan::new(rand::random::<u128>(), "02".repeat(8), pod, time_ns, time_ns);
    ingester.export_spans(&[], &[span]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_at_the_depth_limits_do_not_overflow_the_stack() -> Result<()> {
    let topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        shards: 1,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    let cluster = LocalCluster::start(BINARY, &topology).await?;
    write_each_signal(&cluster.ingester()?, "request").await?;
    let proxy = cluster.proxy()?;

    for route in ROUTES {
        for pattern in route.patterns {
            // Data nodes receive SQL expressions only up to about this depth, which the bisection would skip.
            for depth in 20..=24 {
                ensure!(
                    route.accepts(&proxy, pattern, depth).await?,
                    "{} rejects {pattern} at depth {depth}",
                    route.path
                );
            }

            let limit = route.find_limit(&proxy, pattern).await?;
            ensure!(limit + 1 < EXCESSIVE_DEPTH, "{} has no depth limit for {pattern}", route.path);
        }
    }
    Ok(())
}
