//! A fast formatter for log fields. A request span's fields are formatted for every request, even if it logs
//! nothing.

use std::fmt;

use tracing::field::{Field, Visit};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// Produces the same output as [`DefaultFields`], but faster if all values are strings that need no escaping.
#[derive(Debug, Default)]
pub(super) struct FieldFormatter(DefaultFields);

impl<'w> FormatFields<'w> for FieldFormatter {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut visitor = FastPathVisitor((!writer.has_ansi_escapes()).then(|| String::with_capacity(256)));
        fields.record(&mut visitor);
        match visitor.0 {
            Some(text) => writer.write_str(&text),
            None => self.0.format_fields(writer, fields),
        }
    }
}

/// The output so far, or `None` after a field that the fast path cannot format.
struct FastPathVisitor(Option<String>);

impl Visit for FastPathVisitor {
    fn record_str(&mut self, field: &Field, value: &str) {
        let name = field.name();
        let is_plain = value.bytes().all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\'))
            && name != "message"
            && !name.starts_with("log.");
        match &mut self.0 {
            Some(text) if is_plain => {
                text.extend([if text.is_empty() { "" } else { " " }, name, "=\"", value, "\""])
            }
            text => *text = None,
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedOutput(Arc<Mutex<Vec<u8>>>);

    impl io::Write for CapturedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn capture_log(fields: impl for<'w> FormatFields<'w> + Send + Sync + 'static) -> String {
        let (lines, log) =
            (CapturedOutput::default(), tracing_subscriber::fmt().without_time().with_ansi(false));
        let writer = lines.clone();
        tracing::subscriber::with_default(
            log.fmt_fields(fields).with_writer(move || writer.clone()).finish(),
            || {
                for tenant in ["", "it's {plain}", "a\"b", "a\\b", "new\nline", "\x1b[31m", "é"] {
                    let _span = tracing::info_span!("http", http.route = "/a", tenant).entered();
                    tracing::info!(tenant, count = 1, "said");
                    tracing::info!(message = "text");
                }
            },
        );
        String::from_utf8(lines.0.lock().clone()).unwrap()
    }

    #[test]
    fn output_matches_default_formatter() {
        let output = capture_log(FieldFormatter::default());
        assert!(output.contains(r#"http{http.route="/a" tenant="it's {plain}"}"#), "{output}");
        assert_eq!(output, capture_log(DefaultFields::new()));
    }
}
