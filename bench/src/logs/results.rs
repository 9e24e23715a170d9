//! Reduces log query responses to digests, so that the results of different servers can be compared.

use anyhow::{Context, Result};
use serde_json::Value;

use super::queries::Shape;
use crate::comparison::peer::Role;
use crate::comparison::result_digest::Said;

fn list<'a>(answer: &'a Value, path: &str) -> Result<&'a Vec<Value>> {
    let list = answer.pointer(path).and_then(Value::as_array);
    list.with_context(|| format!("an answer without {path}: {answer}"))
}

/// Parses a response and returns the digest of its result.
///
/// # Errors
/// Fails if the response does not have the expected format.
pub(crate) fn read(role: Role, shape: Shape, body: &[u8]) -> Result<Said> {
    let is_lines_of_json = role == Role::Victoria && shape == Shape::Lines;
    if is_lines_of_json {
        let rows = serde_json::Deserializer::from_slice(body).into_iter::<Value>();
        let rows = rows.collect::<Result<Vec<_>, _>>().context("a line is not JSON")?;
        return Ok(Said::of_texts(rows.iter().filter_map(|row| row["_msg"].as_str())));
    }
    let answer: Value = serde_json::from_slice(body)
        .with_context(|| format!("not JSON: {}", String::from_utf8_lossy(body)))?;
    let number = |pair: &Value| pair[1].as_str().and_then(|text| text.parse::<f64>().ok());
    Ok(match shape {
        Shape::Lines => {
            let streams = list(&answer, "/data/result")?.iter();
            let entries = streams.flat_map(|stream| stream["values"].as_array().into_iter().flatten());
            Said::of_texts(entries.filter_map(|entry| entry[1].as_str()))
        }
        Shape::Steps(_) => {
            let series = list(&answer, "/data/result")?.iter();
            let points = series.flat_map(|series| series["values"].as_array().into_iter().flatten());
            Said::of_numbers(points.filter_map(number))
        }
        Shape::Whole => Said::of_numbers(
            list(&answer, "/data/result")?.iter().filter_map(|series| number(&series["value"])),
        ),
        Shape::Values(_) if role == Role::Victoria => {
            Said::of_texts(list(&answer, "/values")?.iter().filter_map(|value| value["value"].as_str()))
        }
        Shape::Values(_) => Said::of_texts(list(&answer, "/data")?.iter().filter_map(Value::as_str)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_lines_agree_in_both_forms() {
        let loki = br#"{"status":"success","data":{"resultType":"streams","result":[
            {"stream":{},"values":[["2","b"],["1","a"]]}]}}"#;
        let victoria = b"{\"_msg\":\"a\",\"_time\":\"x\"}\n{\"_msg\":\"b\"}\n";
        let loki = read(Role::Grafana, Shape::Lines, loki).unwrap();
        let victoria = read(Role::Victoria, Shape::Lines, victoria).unwrap();
        assert_eq!(loki.items, 2);
        assert!(loki.agrees(victoria));
    }

    #[test]
    fn numbers_that_are_zero_do_not_count() {
        let answer = br#"{"data":{"result":[{"values":[[1,"2"],[2,"0"],[3,"3.5"]]}]}}"#;
        let said = read(Role::Tricord, Shape::Steps(1), answer).unwrap();
        assert_eq!((said.items, said.sum), (2, 5.5));
    }
}
