//! Writes test results as JUnit XML for CI systems.

use std::fmt::Write;

/// The results of one test file.
pub(super) struct TestSuite {
    name: String,
    /// The start time of the run in ISO 8601 format.
    time: String,
    /// The error that prevented the file from running.
    abort_reason: Option<String>,
    /// The name and errors of each test.
    cases: Vec<(String, Vec<String>)>,
}

impl TestSuite {
    pub(super) fn new(name: &str) -> Self {
        let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S").to_string();
        Self { name: name.to_owned(), time, abort_reason: None, cases: Vec::new() }
    }

    pub(super) fn abort(&mut self, reason: String) {
        self.abort_reason = Some(reason);
    }

    pub(super) fn add_case(&mut self, name: String, errors: Vec<String>) {
        self.cases.push((name, errors));
    }

    /// Returns all errors of the file and its tests.
    pub(super) fn errors(&self) -> impl Iterator<Item = &str> {
        let case_errors = self.cases.iter().flat_map(|(_, errors)| errors);
        self.abort_reason.iter().chain(case_errors).map(String::as_str)
    }
}

pub(super) fn to_xml(suites: &[TestSuite]) -> String {
    let mut xml = "<testsuites>".to_owned();
    for TestSuite { name, time, abort_reason, cases } in suites {
        let failures: usize = cases.iter().map(|(_, errors)| errors.len()).sum();
        let _ = write!(
            xml,
            "<testsuite name=\"{}\" tests=\"{}\" failures=\"{failures}\" errors=\"{}\" skipped=\"0\" timestamp=\"{time}\">",
            escape_xml(name),
            cases.len(),
            usize::from(abort_reason.is_some())
        );
        if let Some(reason) = abort_reason {
            let _ =
                write!(xml, "<testcase name=\"unknown\"><error>{}</error></testcase>", escape_xml(reason));
        }
        for (name, errors) in cases {
            let _ = write!(xml, "<testcase name=\"{}\">", escape_xml(name));
            for error in errors {
                let _ = write!(xml, "<failure>{}</failure>", escape_xml(error));
            }
            xml.push_str("</testcase>");
        }
        xml.push_str("</testsuite>");
    }
    xml + "</testsuites>\n"
}

fn escape_xml(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\n' => out.push_str("&#10;"),
            // XML does not allow most control characters.
            c if c.is_control() && c != '\t' => out.push('\u{fffd}'),
            c => out.push(c),
        }
    }
    out
}
