//! Writes test results as JUnit XML for CI systems.

use std::fmt::Write;

/// The results of one test file.
pub(super) struct Suite {
    name: String,
    /// The start time of the run in ISO 8601 format.
    time: String,
    /// The error that prevented the file from running.
    aborted: Option<String>,
    /// The name and errors of each test.
    cases: Vec<(String, Vec<String>)>,
}

impl Suite {
    pub(super) fn new(name: &str) -> Self {
        let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S").to_string();
        Self { name: name.to_owned(), time, aborted: None, cases: Vec::new() }
    }

    pub(super) fn abort(&mut self, why: String) {
        self.aborted = Some(why);
    }

    pub(super) fn case(&mut self, name: String, errors: Vec<String>) {
        self.cases.push((name, errors));
    }

    /// Returns all errors of the file and its tests.
    pub(super) fn errors(&self) -> impl Iterator<Item = &str> {
        let of_cases = self.cases.iter().flat_map(|(_, errors)| errors);
        self.aborted.iter().chain(of_cases).map(String::as_str)
    }
}

pub(super) fn to_xml(suites: &[Suite]) -> String {
    let mut xml = "<testsuites>".to_owned();
    for Suite { name, time, aborted, cases } in suites {
        let failures: usize = cases.iter().map(|(_, errors)| errors.len()).sum();
        let _ = write!(
            xml,
            "<testsuite name=\"{}\" tests=\"{}\" failures=\"{failures}\" errors=\"{}\" skipped=\"0\" timestamp=\"{time}\">",
            escaped(name),
            cases.len(),
            usize::from(aborted.is_some())
        );
        if let Some(why) = aborted {
            let _ = write!(xml, "<testcase name=\"unknown\"><error>{}</error></testcase>", escaped(why));
        }
        for (name, errors) in cases {
            let _ = write!(xml, "<testcase name=\"{}\">", escaped(name));
            for error in errors {
                let _ = write!(xml, "<failure>{}</failure>", escaped(error));
            }
            xml.push_str("</testcase>");
        }
        xml.push_str("</testsuite>");
    }
    xml + "</testsuites>\n"
}

fn escaped(text: &str) -> String {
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
