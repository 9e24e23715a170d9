//! Explains what replaces the flags of Prometheus and Alertmanager.

const ALWAYS_ENABLED: &str = "omit it; this is always enabled";
const NO_EQUIVALENT: &str = "omit it; there is no equivalent";

/// The advice for each flag. A name that ends in a dot is a prefix, and the first match applies.
const ADVICE: &[(&str, &str)] = &[
    ("config.file", "use --scrape-config for prometheus.yml, or --alertmanager-config for alertmanager.yml"),
    ("config.", "omit it; files are reloaded when they change"),
    ("web.listen-address", "use --http-listen with a host, such as 0.0.0.0:9090"),
    ("web.external-url", "use --external-url"),
    ("web.route-prefix", "omit it, and remove the prefix in a reverse proxy"),
    ("web.config.file", "use --web-config"),
    ("web.cors.origin", "use --proxy-cors-origins"),
    ("web.enable-admin-api", "use --proxy-enable-admin-api"),
    ("web.enable-lifecycle", "omit it; /-/reload is always enabled, and SIGTERM replaces /-/quit"),
    ("web.enable-remote-write-receiver", ALWAYS_ENABLED),
    ("web.enable-otlp-receiver", ALWAYS_ENABLED),
    ("web.", NO_EQUIVALENT),
    (
        "storage.tsdb.path",
        "use --data-dir with a new directory, and copy the history with `tricord import tsdb`",
    ),
    ("storage.tsdb.retention", "use --retention"),
    ("storage.tsdb.retention.time", "use --retention"),
    ("storage.tsdb.retention.size", "use --retention-size; write GiB for Prometheus' GB"),
    ("storage.remote.read-sample-limit", "use --proxy-max-samples"),
    ("storage.remote.read-concurrent-limit", "use --proxy-max-concurrent-queries"),
    ("storage.path", "use --data-dir"),
    ("storage.", NO_EQUIVALENT),
    ("query.lookback-delta", "use --proxy-lookback-delta"),
    ("query.timeout", "use --proxy-query-timeout"),
    ("query.max-concurrency", "use --proxy-max-concurrent-queries"),
    ("query.max-samples", "use --proxy-max-samples"),
    ("rules.alert.resend-delay", "use --rules-resend-delay"),
    ("rules.max-concurrent-evals", "use --rules-max-concurrent-evaluations"),
    ("rules.", NO_EQUIVALENT),
    (
        "enable-feature",
        "use --proxy-experimental-functions, --proxy-delayed-name-removal or --proxy-start-timestamps; exemplars \
         and native histograms are always stored",
    ),
    ("auto-gomemlimit.", "use --memory-limit"),
    ("log.level", "use --log"),
    ("log.format", "use --log-format with text or json"),
    ("cluster.", "omit it; the query proxies of a cluster share their state through --metadata"),
    ("alertmanager.", NO_EQUIVALENT),
    ("alerts.", NO_EQUIVALENT),
    ("data.", NO_EQUIVALENT),
    ("silences.", NO_EQUIVALENT),
];

/// Returns an error message with advice for each flag of Prometheus or Alertmanager in `arguments`, or `None` if
/// there is no such flag.
pub(super) fn describe(arguments: &[String]) -> Option<String> {
    let lines: String = arguments.iter().filter_map(|argument| describe_argument(argument)).collect();
    (!lines.is_empty()).then(|| format!("flags of Prometheus and Alertmanager are not supported:{lines}"))
}

fn describe_argument(argument: &str) -> Option<String> {
    let name = argument.strip_prefix("--")?.split('=').next()?;
    let is_match = |pattern: &str| name == pattern || (pattern.ends_with('.') && name.starts_with(pattern));
    let (_, advice) = ADVICE.iter().find(|(pattern, _)| is_match(pattern))?;
    Some(format!("\n  --{name}: {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_only_existing_flags() {
        let command = crate::cli::command();
        let words = ADVICE.iter().flat_map(|(_, advice)| advice.split([' ', ',', ';']));

        for flag in words.filter_map(|word| word.strip_prefix("--")) {
            assert!(command.get_arguments().any(|argument| argument.get_long() == Some(flag)), "--{flag}");
        }
    }

    #[test]
    fn no_entry_is_hidden_by_an_earlier_prefix() {
        for (name, advice) in ADVICE {
            assert_eq!(describe_argument(&format!("--{name}=1")), Some(format!("\n  --{name}: {advice}")));
        }
        assert_eq!(describe(&["--retention=1d".to_owned(), "log.level".to_owned()]), None);
    }
}
