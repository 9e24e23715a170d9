//! Decodes folded stacks: one stack per line, with its frames outermost first and separated by `;`, followed
//! by whitespace and a count.
//!
//! These files are often edited or redirected by a shell, so byte order marks, UTF-16, any line ends, blank
//! lines and `# ` comments are accepted. An invalid line fails the upload, because the other lines alone would
//! show wrong proportions.

use std::borrow::Cow;

use tricord_model::text::decode_text;
use tricord_profile::{Frame, ProfileType};

use super::params::UploadParams;
use super::{DecodedProfile, ProfileLimits};
use crate::decode::labels::truncate_for_message;
use crate::decode::text::file_encoding::trim_line;
use crate::error::Error;

/// Decodes folded stacks as a profile of `profile_type`. If `has_counts` is false, each line is one sample.
/// For CPU and wall time, counts are converted to nanoseconds with the sample rate.
///
/// # Errors
/// [`Error::Invalid`], naming the line. [`Error::EmptyRequest`] if there is no stack. [`Error::TooLarge`] at a
/// limit.
pub fn decode(
    body: &[u8],
    profile_type: ProfileType,
    has_counts: bool,
    params: &UploadParams,
    limits: ProfileLimits,
) -> Result<DecodedProfile, Error> {
    limits.check_size(body.len())?;
    let text = read_text(body)?;
    // DOS tools end a file with Ctrl+Z.
    let text = text.trim_end_matches('\u{1a}');
    if has_counts && has_stripped_newlines(text) {
        return Err(Error::Invalid(
            "body is a single line with several counts, so its newlines may have been stripped; with curl, \
             use --data-binary instead of -d"
                .to_owned(),
        ));
    }

    let scale = match profile_type.sample_type() {
        "cpu" | "wall" => 1_000_000_000 / u64::from(params.sample_rate_hz.max(1)),
        _ => 1,
    };
    let upload = params.to_upload(&[body, profile_type.as_str().as_bytes()], 0, 0);
    let mut profile = DecodedProfile::new(upload, limits);
    let type_index = profile.add_type(profile_type)?;

    let mut frames = Vec::new();
    let mut is_empty = true;
    for (index, line) in text.lines().flat_map(|line| line.split('\r')).map(trim_line).enumerate() {
        if matches!(line, "" | "#") || line.starts_with("# ") {
            continue;
        }
        let counted = if has_counts { split_count(line) } else { Some((line, 1)) };
        let (stack, count) = counted.ok_or_else(|| count_error(index + 1, line))?;

        frames.clear();
        for frame in stack.split(';').map(str::trim).filter(|frame| !frame.is_empty()) {
            limits.check_stack_depth(frames.len() + 1)?;
            frames.push(profile.intern_frame(parse_frame(frame))?);
        }

        let stack = profile.intern_stack(&frames)?;
        profile.add_sample(type_index, stack, count.saturating_mul(scale), None, &[])?;
        is_empty = false;
    }

    if is_empty {
        return Err(Error::EmptyRequest("body contains no stacks".to_owned()));
    }
    Ok(profile)
}

fn read_text(body: &[u8]) -> Result<Cow<'_, str>, Error> {
    let text = decode_text(body);

    let bytes = text.as_ref().map_or(body, |text| text.as_bytes());
    if bytes.iter().take(256).any(|byte| *byte < b'\t') {
        return Err(Error::Invalid(
            "body is binary, not folded stacks in UTF-8; set format=pprof or format=jfr".to_owned(),
        ));
    }
    text.map_err(|error| Error::Invalid(error.to_string()))
}

/// Returns whether `text` is a single line in which a count is directly followed by the first frame again.
fn has_stripped_newlines(text: &str) -> bool {
    let root = text.split([';', ' ']).next().unwrap_or_default();
    let is_joined = |word: &str| {
        let rest = word.trim_start_matches(|c: char| c.is_ascii_digit());
        rest.len() < word.len() && rest.starts_with(root)
    };
    !root.is_empty() && !text.contains(['\n', '\r']) && text.split(' ').skip(1).any(is_joined)
}

/// Splits a line into its stack, which may be empty, and its count.
fn split_count(line: &str) -> Option<(&str, u64)> {
    let (stack, count) = line.rsplit_once(char::is_whitespace).unwrap_or(("", line));
    // A no-break space between digits is a thousands separator, so the last group is not the count.
    let is_grouped = line[stack.len()..].starts_with(['\u{a0}', '\u{202f}', '\u{2009}'])
        && stack.rsplit(char::is_whitespace).next().is_some_and(|word| word.parse::<u64>().is_ok());
    if is_grouped { None } else { Some((stack, count.parse().ok()?)) }
}

fn count_error(number: usize, line: &str) -> Error {
    let end = truncate_for_message(line.rsplit([' ', '\t']).next().unwrap_or_default());
    Error::Invalid(format!(
        "line {number} ends in {end:?} instead of a count; expected a line such as \"main;work 1200\" with a \
         non-negative integer without separators, or format=lines for stacks without counts"
    ))
}

/// Parses a frame. py-spy appends the position, as in `visit (ast.py:418)`.
fn parse_frame(text: &str) -> Frame<'_> {
    let with_position = || {
        let (function, position) = text.strip_suffix(')')?.split_once(" (")?;
        let (file, line) = position.rsplit_once(':')?;
        Some(Frame { function, file, line: line.parse().ok()?, is_inlined: false })
    };
    with_position().unwrap_or(Frame { function: text, ..Frame::default() })
}
