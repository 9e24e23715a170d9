//! Reduces log query responses to digests, so that the results of different servers can be compared.

use anyhow::{Context, Result};
use serde_json::Value;

use super::queries::ResultKind;
use crate::comparison::peer::ServerVendor;
use crate::comparison::result_digest::ResultDigest;

fn array_at<'a>(response: &'a Value, path: &str) -> Result<&'a Vec<Value>> {
    let array = response.pointer(path).and_then(Value::as_array);
    array.with_context(|| format!("response has no array at {path}: {response}"))
}

/// Parses a response and returns the digest of its result.
///
/// # Errors
/// Fails if the response does not have the expected format.
pub(crate) fn parse_digest(vendor: ServerVendor, kind: ResultKind, body: &[u8]) -> Result<ResultDigest> {
    let is_json_lines = vendor == ServerVendor::Victoria && kind == ResultKind::Lines;
    if is_json_lines {
        let rows = serde_json::Deserializer::from_slice(body).into_iter::<Value>();
        let rows =
            rows.collect::<Result<Vec<_>, _>>().context("response has a line that is not valid JSON")?;
        return Ok(ResultDigest::from_strings(rows.iter().filter_map(|row| row["_msg"].as_str())));
    }
    let response: Value = serde_json::from_slice(body)
        .with_context(|| format!("response is not valid JSON: {}", String::from_utf8_lossy(body)))?;
    let sample_value = |pair: &Value| pair[1].as_str().and_then(|text| text.parse::<f64>().ok());
    Ok(match kind {
        ResultKind::Lines => {
            let streams = array_at(&response, "/data/result")?.iter();
            let entries = streams.flat_map(|stream| stream["values"].as_array().into_iter().flatten());
            ResultDigest::from_strings(entries.filter_map(|entry| entry[1].as_str()))
        }
        ResultKind::Range(_) => {
            let series = array_at(&response, "/data/result")?.iter();
            let points = series.flat_map(|series| series["values"].as_array().into_iter().flatten());
            ResultDigest::from_values(points.filter_map(sample_value))
        }
        ResultKind::Instant => ResultDigest::from_values(
            array_at(&response, "/data/result")?.iter().filter_map(|series| sample_value(&series["value"])),
        ),
        ResultKind::LabelValues(_) if vendor == ServerVendor::Victoria => ResultDigest::from_strings(
            array_at(&response, "/values")?.iter().filter_map(|value| value["value"].as_str()),
        ),
        ResultKind::LabelValues(_) => {
            ResultDigest::from_strings(array_at(&response, "/data")?.iter().filter_map(Value::as_str))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_lines_match_across_response_formats() {
        let loki = br#"{"status":"success","data":{"resultType":"streams","result":[
            {"stream":{},"values":[["2","b"],["1","a"]]}]}}"#;
        let victoria = b"{\"_msg\":\"a\",\"_time\":\"x\"}\n{\"_msg\":\"b\"}\n";
        let loki = parse_digest(ServerVendor::Grafana, ResultKind::Lines, loki).unwrap();
        let victoria = parse_digest(ServerVendor::Victoria, ResultKind::Lines, victoria).unwrap();
        assert_eq!(loki.items, 2);
        assert!(loki.matches(victoria));
    }

    #[test]
    fn ignores_zero_samples() {
        let response = br#"{"data":{"result":[{"values":[[1,"2"],[2,"0"],[3,"3.5"]]}]}}"#;
        let digest = parse_digest(ServerVendor::Tricord, ResultKind::Range(1), response).unwrap();
        assert_eq!((digest.items, digest.sum), (2, 5.5));
    }
}
