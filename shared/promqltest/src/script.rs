//! Parses scripts into `load`, `clear` and `eval` commands with their expectations.

mod nhcb;

use tricord_model::{Labels, Sample, SeriesPoints};

use crate::series::{SequenceValue, TextCursor, parse_labels, parse_series_line, unquote};
use tricord_promql::value::EvalGrid;

/// A syntax error in a script.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct ScriptError {
    /// The 1-based line number.
    pub line: usize,
    /// The error message.
    pub message: String,
}

/// A series with its samples.
#[derive(Clone, Debug)]
pub struct LoadedSeries {
    /// The series' labels.
    pub labels: Labels,
    /// The samples. The script's time starts at the Unix epoch.
    pub points: SeriesPoints,
}

/// A `load` command.
#[derive(Clone, Debug)]
pub struct LoadCommand {
    /// The series to store.
    pub series: Vec<LoadedSeries>,
}

/// An expected annotation or error message.
#[derive(Clone, Debug)]
pub enum ExpectedMessage {
    /// Matches exactly this message.
    Message(String),
    /// Matches any message that contains a match of the regex.
    Pattern(regex_automata::meta::Regex),
}

impl ExpectedMessage {
    pub(super) fn matches(&self, text: &str) -> bool {
        match self {
            Self::Message(message) => message == text,
            Self::Pattern(pattern) => pattern.is_match(text),
        }
    }
}

/// An `eval` command: a query and its expected result.
#[derive(Clone, Debug)]
pub struct EvalCommand {
    /// The 1-based line number of the command.
    pub line: usize,
    /// The query.
    pub query: String,
    /// Whether this is an instant query rather than a range query.
    pub instant: bool,
    /// The steps of the result. With `expect range vector`, the timestamps of the expected samples.
    pub grid: EvalGrid,
    /// The evaluation time of an instant query, in milliseconds.
    pub at_ms: i64,
    /// Whether the query cannot also run as a range query.
    pub instant_only: bool,
    /// `expect ordered`
    pub ordered: bool,
    /// `expect fail`. Empty if the query must succeed.
    pub fail: Vec<ExpectedMessage>,
    /// `expect warn`
    pub warn: Vec<ExpectedMessage>,
    /// `expect info`
    pub info: Vec<ExpectedMessage>,
    /// `expect no_warn`
    pub no_warn: bool,
    /// `expect no_info`
    pub no_info: bool,
    /// `expect string`
    pub string: Option<String>,
    /// The expected scalar.
    pub scalar: Option<f64>,
    /// The expected series, in script order.
    pub series: Vec<(Labels, Vec<SequenceValue>)>,
}

impl EvalCommand {
    /// Returns whether the result must have the series in the expected order.
    #[must_use]
    pub fn is_ordered(&self) -> bool {
        self.ordered
    }
}

/// A command of a script.
#[derive(Clone, Debug)]
pub enum ScriptCommand {
    /// Deletes all data.
    Clear,
    /// Stores series.
    Load(LoadCommand),
    /// Evaluates a query and checks the result.
    Eval(Box<EvalCommand>),
}

/// Parses a duration such as `1h30m` into milliseconds.
pub(super) fn parse_duration_ms(text: &str) -> Result<i64, String> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let ms = if unsigned == "0" { Some(0) } else { tricord_model::parse_duration_ms(unsigned) };
    let ms =
        ms.and_then(|ms| i64::try_from(ms).ok()).ok_or_else(|| format!("not a valid duration: {text:?}"))?;
    Ok(if text.starts_with('-') { -ms } else { ms })
}

/// Parses a script.
///
/// # Errors
/// Returns a [`ScriptError`] for the first invalid line.
pub fn parse_script(text: &str) -> Result<Vec<ScriptCommand>, ScriptError> {
    let lines: Vec<&str> =
        text.lines().map(str::trim).map(|line| if line.starts_with('#') { "" } else { line }).collect();
    let mut commands = Vec::new();
    let mut line_index = 0;
    while line_index < lines.len() {
        let line = lines[line_index];
        // A command ends at the first empty line.
        let end = line_index + 1 + lines[line_index + 1..].iter().take_while(|line| !line.is_empty()).count();
        let error =
            |(offset, message): (usize, String)| ScriptError { line: line_index + 1 + offset, message };
        if line.is_empty() {
            line_index += 1;
        } else if line.to_lowercase().split_whitespace().next() == Some("clear") {
            commands.push(ScriptCommand::Clear);
            line_index += 1;
        } else if line.starts_with("load") {
            commands.push(ScriptCommand::Load(parse_load(line, &lines[line_index + 1..end]).map_err(error)?));
            line_index = end;
        } else if line.starts_with("eval") {
            let (eval, consumed_lines) =
                parse_eval(line, line_index + 1, &lines[line_index + 1..end]).map_err(error)?;
            commands.push(ScriptCommand::Eval(Box::new(eval)));
            line_index += 1 + consumed_lines;
        } else {
            return Err(error((0, format!("invalid command {line:?}"))));
        }
    }
    Ok(commands)
}

fn parse_load(header: &str, lines: &[&str]) -> Result<LoadCommand, (usize, String)> {
    let mut words = header.split_whitespace();
    let with_nhcb = words.next() == Some("load_with_nhcb");
    let interval_ms = parse_duration_ms(words.next().unwrap_or("")).map_err(|message| (0, message))?;
    let mut series: Vec<LoadedSeries> = Vec::new();
    let mut start_offsets: Option<Vec<Option<i64>>> = None;
    for (i, line) in lines.iter().enumerate() {
        let error = |message: String| (i + 1, message);
        if let Some((_, sequence)) =
            line.split_once("@st").filter(|(_, rest)| rest.starts_with(char::is_whitespace))
        {
            parse_labels(&mut TextCursor::new(line)).map_err(error)?;
            start_offsets = Some(parse_start_offsets(sequence).map_err(error)?);
            continue;
        }
        let (labels, values) = parse_series_line(line).map_err(error)?;
        let start_offsets = start_offsets.take().unwrap_or_default();
        let mut points = SeriesPoints::default();
        for (index, value) in values.into_iter().enumerate() {
            let t_ms = interval_ms * index as i64;
            let start_ms = start_offsets.get(index).copied().flatten().map_or(0, |offset| t_ms + offset);
            if let Some(value) = value.value {
                points.push(Sample { t_ms, start_ms, value });
            }
        }
        // A later line for the same series replaces an earlier one.
        match series.iter_mut().find(|existing| existing.labels == labels) {
            Some(existing) => existing.points = points,
            None => series.push(LoadedSeries { labels, points }),
        }
    }
    if with_nhcb {
        let converted = nhcb::convert(&series).map_err(|message| (0, message))?;
        series.extend(converted);
    }
    Ok(LoadCommand { series })
}

/// Parses a sequence such as `-1mx3 _ -30s-1mx2`. Each value is the offset of a start timestamp from its
/// sample's timestamp.
fn parse_start_offsets(text: &str) -> Result<Vec<Option<i64>>, String> {
    let mut out = Vec::new();
    for item in text.split_whitespace() {
        let (value, count) = match item.rsplit_once('x') {
            Some((value, count)) => (value, count.parse::<usize>().map_err(|_| format!("invalid {item:?}"))?),
            None => (item, 0),
        };
        if value == "_" {
            out.extend(std::iter::repeat_n(None, if item.contains('x') { count } else { 1 }));
            continue;
        }
        let split = value[1..].find(['+', '-']).map(|offset| offset + 1);
        let (base, step) = match split {
            Some(offset) => (parse_duration_ms(&value[..offset])?, parse_duration_ms(&value[offset..])?),
            None => (parse_duration_ms(value)?, 0),
        };
        out.extend((0..=count as i64).map(|i| Some(base + step * i)));
    }
    Ok(out)
}

fn parse_eval(header: &str, line: usize, lines: &[&str]) -> Result<(EvalCommand, usize), (usize, String)> {
    let mut eval = parse_eval_header(header, line).map_err(|message| (0, message))?;
    let mut consumed_lines = 0;
    for (i, line) in lines.iter().enumerate() {
        let error = |message: String| (i + 1, message);
        consumed_lines = i + 1;
        if let Some(rest) = line.strip_prefix("expected_fail_message") {
            eval.fail = vec![ExpectedMessage::Message(rest.trim().to_owned())];
            break;
        }
        if let Some(rest) = line.strip_prefix("expected_fail_regexp") {
            eval.fail = vec![parse_pattern(rest.trim()).map_err(error)?];
            break;
        }
        if let Some(rest) = line.strip_prefix("expect range vector") {
            let words: Vec<&str> = rest.split_whitespace().collect();
            let ["from", from, "to", to, "step", step] = words[..] else {
                return Err(error("invalid range vector definition".to_owned()));
            };
            eval.grid = parse_grid(from, to, step).map_err(error)?;
            eval.at_ms = eval.grid.end_ms;
            eval.instant_only = true;
        } else if let Some(rest) = line.strip_prefix("expect string") {
            eval.string = Some(unquote(rest.trim()).map_err(error)?);
            eval.instant_only = true;
        } else if line.split_whitespace().next() == Some("expect") {
            parse_expectation(&mut eval, line).map_err(error)?;
        } else if let Some(value) = parse_scalar(line) {
            eval.scalar = Some(value);
            break;
        } else {
            let (labels, values) = parse_series_line(line).map_err(error)?;
            match eval.series.iter_mut().find(|(existing, _)| *existing == labels) {
                Some(existing) => existing.1 = values,
                None => eval.series.push((labels, values)),
            }
        }
    }
    Ok((eval, consumed_lines))
}

fn parse_scalar(text: &str) -> Option<f64> {
    match text.strip_prefix("0x") {
        Some(hex) => i64::from_str_radix(hex, 16).ok().map(|value| value as f64),
        None => text.parse().ok(),
    }
}

fn parse_grid(from: &str, to: &str, step: &str) -> Result<EvalGrid, String> {
    Ok(EvalGrid {
        start_ms: parse_duration_ms(from)?,
        end_ms: parse_duration_ms(to)?,
        step_ms: parse_duration_ms(step)?.max(1),
    })
}

fn parse_eval_header(header: &str, line: usize) -> Result<EvalCommand, String> {
    let invalid = || format!("invalid evaluation command {header:?}");
    let (command, rest) = header.split_once(char::is_whitespace).ok_or_else(invalid)?;
    let (kind, rest) = rest.trim_start().split_once(char::is_whitespace).ok_or_else(invalid)?;
    let mut remaining = rest;
    let mut next = || {
        let (first, tail) = remaining.trim_start().split_once(char::is_whitespace).ok_or_else(invalid)?;
        remaining = tail;
        Ok::<&str, String>(first)
    };
    let instant = kind == "instant";
    let grid = if instant {
        if next()? != "at" {
            return Err(invalid());
        }
        EvalGrid::instant(parse_duration_ms(next()?)?)
    } else {
        let words = [next()?, next()?, next()?, next()?, next()?, next()?];
        let ["from", from, "to", to, "step", step] = words else { return Err(invalid()) };
        parse_grid(from, to, step)?
    };
    let match_any = || parse_pattern("").map(|match_any| vec![match_any]);
    Ok(EvalCommand {
        line,
        query: remaining.trim().to_owned(),
        instant,
        grid,
        at_ms: grid.start_ms,
        instant_only: false,
        ordered: command == "eval_ordered",
        fail: if command == "eval_fail" { match_any()? } else { vec![] },
        warn: if command == "eval_warn" { match_any()? } else { vec![] },
        info: if command == "eval_info" { match_any()? } else { vec![] },
        no_warn: false,
        no_info: false,
        string: None,
        scalar: None,
        series: vec![],
    })
}

fn parse_pattern(text: &str) -> Result<ExpectedMessage, String> {
    regex_automata::meta::Regex::new(text).map(ExpectedMessage::Pattern).map_err(|error| error.to_string())
}

fn parse_expectation(eval: &mut EvalCommand, line: &str) -> Result<(), String> {
    let rest = line.strip_prefix("expect").unwrap_or(line).trim();
    let (kind, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    let rest = rest.trim();
    let expected = match (rest.strip_prefix("msg:"), rest.strip_prefix("regex:")) {
        (Some(message), _) => ExpectedMessage::Message(message.trim().to_owned()),
        (_, Some(text)) => parse_pattern(text.trim())?,
        _ if rest.is_empty() => parse_pattern("")?,
        _ => return Err(format!("invalid expectation {rest:?}")),
    };
    match kind {
        "fail" => eval.fail.push(expected),
        "warn" => eval.warn.push(expected),
        "info" => eval.info.push(expected),
        "no_warn" => eval.no_warn = true,
        "no_info" => eval.no_info = true,
        "ordered" => eval.ordered = true,
        other => return Err(format!("invalid expectation {other:?}")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_load_eval_and_clear() {
        let text = "load 5m\n  m{a=\"1\"} 0+10x2\n\n# note\neval instant at 50m sum(m)\n  expect no_warn\n  {} 3\n\n\
                    eval range from 0 to 1h step 10m m\n  m{a=\"1\"} 1 _\n\nclear\n";
        let commands = parse_script(text).unwrap();
        let [
            ScriptCommand::Load(load),
            ScriptCommand::Eval(first),
            ScriptCommand::Eval(second),
            ScriptCommand::Clear,
        ] = &commands[..]
        else {
            panic!("{commands:?}");
        };
        assert_eq!(load.series[0].points.t_ms, [0, 300_000, 600_000]);
        assert_eq!((first.query.as_str(), first.at_ms, first.no_warn), ("sum(m)", 3_000_000, true));
        assert_eq!((second.grid.steps(), second.series.len()), (7, 1));
    }

    #[test]
    fn parses_start_timestamp_offsets() {
        assert_eq!(
            parse_start_offsets("_ -30s-1mx1 -5sx1").unwrap(),
            [None, Some(-30_000), Some(-90_000), Some(-5000), Some(-5000)]
        );
    }
}
