//! Parser for the stack traces of Java, Python, Go, Node.js, .NET and Rust.
//!
//! Each line is recognized by its format, so the runtime need not be known. A line is scanned a constant
//! number of times, which makes parsing linear in the size of the stack trace.

use super::frame::{StackFrame, jvm_source_root};

/// Maximum number of frames to keep. The outermost frames are dropped.
const MAX_FRAMES: usize = 100;

/// Returns the application's frames, innermost first. The frames of a cause precede those of the exception
/// that wraps it.
pub(super) fn parse(text: &str) -> Vec<StackFrame> {
    let mut frames: Vec<StackFrame> = Vec::new();
    // The index at which the next frame is inserted.
    let mut position = 0;
    let mut is_suppressed = false;
    let mut previous = "";
    for indented in text.lines() {
        let line = indented.trim();
        if indented.starts_with("Caused by: ") || line.starts_with("[cause]: ") {
            // Java and Node.js print the cause last.
            position = 0;
            is_suppressed = false;
        } else if line.starts_with("Suppressed: ") {
            is_suppressed = true;
        } else if line.starts_with("Traceback (") {
            position = frames.len();
        } else if line.starts_with("goroutine ") && !frames.is_empty() {
            // Only the first goroutine failed.
            break;
        } else if let Some(frame) = parse_python(line) {
            // Python prints the innermost frame last, so the position does not advance.
            frames.insert(position, frame);
        } else if !is_suppressed && let Some(frame) = parse_line(line, previous) {
            frames.insert(position, frame);
            position = MAX_FRAMES.min(position + 1);
        }
        frames.truncate(MAX_FRAMES);
        previous = line;
    }
    // Merge consecutive frames with the same location. Recursion and closures produce such frames, and Rust
    // prints the location of a panic twice, the second time with its function.
    frames.dedup_by(|next, kept| {
        let is_repeated = next.line == kept.line && next.path == kept.path;
        if is_repeated && kept.function.is_empty() {
            kept.function = std::mem::take(&mut next.function);
        }
        is_repeated
    });
    frames
}

/// Parses `File "/app/cart.py", line 42, in add`. Exception groups precede it with `|`.
fn parse_python(line: &str) -> Option<StackFrame> {
    let (path, rest) =
        line.trim_start_matches(['|', ' ']).strip_prefix("File \"")?.split_once("\", line ")?;
    let (number, function) = rest.split_once(", in ").unwrap_or((rest, ""));
    StackFrame::new(function, path, number)
}

/// Parses a frame of any runtime but Python. Go and Rust print the function on the `previous` line.
fn parse_line(line: &str, previous: &str) -> Option<StackFrame> {
    if let Some((_, location)) = line.split_once("panicked at ") {
        return parse_location("", location.trim_end_matches(':'));
    }
    let Some(frame) = line.strip_prefix("at ") else {
        return parse_go(line, previous);
    };
    if let Some((call, number)) = frame.rsplit_once(":line ") {
        // .NET: `Shop.Cart.Add(Int32 id) in /app/Cart.cs:line 42`
        let (call, path) = call.split_once(") in ")?;
        return StackFrame::new(call.split_once('(')?.0, path, number);
    }
    // Node.js appends a brace to the last frame of an error that has properties.
    let frame = frame.trim_start_matches("async ").trim_end_matches(" {");
    if let Some((function, location)) = frame.strip_suffix(')').and_then(|call| call.split_once(" (")) {
        // Node.js: `add (/app/cart.js:42:7)`
        return parse_location(function, location);
    }
    // Rust numbers its frames, as in `1: cart::add`. Anonymous Node.js frames have only a location.
    let numbered = previous.split_once(": ").filter(|(index, _)| index.parse::<u32>().is_ok());
    parse_java(frame).or_else(|| parse_location(numbered.map_or("", |(_, function)| function), frame))
}

/// Parses `shop.Cart.add(Cart.java:42)`, with an optional module before it and JAR name after it.
fn parse_java(frame: &str) -> Option<StackFrame> {
    let (method, rest) = frame.split_once('(')?;
    let (file, number) = rest.split_once(')')?.0.split_once(':')?;
    jvm_source_root(file)?;
    StackFrame::new(method.rsplit('/').next()?, file, number)
}

/// Parses `/app/cart.go:42 +0x1d`, which follows a call such as `main.add(0x1)`.
fn parse_go(line: &str, previous: &str) -> Option<StackFrame> {
    let (stem, rest) = line.rsplit_once(".go:")?;
    let call = previous.strip_suffix(')').and_then(|call| call.rsplit_once('('));
    let function = call.map_or(previous, |(function, _)| function).trim_start_matches("created by ");
    StackFrame::new(function.split(' ').next()?, &format!("{stem}.go"), rest.split(' ').next()?)
}

/// Parses `path:line:column` or `path:line`.
fn parse_location(function: &str, location: &str) -> Option<StackFrame> {
    let (rest, last) = location.rsplit_once(':')?;
    let with_column = rest.rsplit_once(':').filter(|(_, number)| number.parse::<u32>().is_ok());
    let (path, number) = with_column.unwrap_or((rest, last));
    StackFrame::new(function, path, number)
}
