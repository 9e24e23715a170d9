//! Formats label matchers, label filters and the arguments of `label_format`, `drop` and `keep`.

use std::fmt::{self, Display, Formatter};

use tricord_model::Matcher;
use tricord_model::duration::format_go_duration;

use super::quoted;
use super::text::format_bytes;
use crate::ast::{LabelFilter, LabelFormat, LabelSelector, LabelValue};

pub(super) fn write_matcher(f: &mut Formatter<'_>, matcher: &Matcher) -> fmt::Result {
    write!(f, "{}{}{}", matcher.name, matcher.op.as_str(), quoted(&matcher.value))
}

pub(super) fn write_label_format(f: &mut Formatter<'_>, format: &LabelFormat) -> fmt::Result {
    match &format.value {
        LabelValue::Rename(from) => write!(f, "{}={from}", format.label),
        LabelValue::Template(template) => write!(f, "{}={}", format.label, quoted(template)),
    }
}

pub(super) fn write_selector(f: &mut Formatter<'_>, selector: &LabelSelector) -> fmt::Result {
    match selector {
        LabelSelector::Name(name) => f.write_str(name),
        LabelSelector::Matching(label_matcher) => write_matcher(f, label_matcher),
    }
}

impl Display for LabelFilter {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(label_matcher) => write_matcher(f, label_matcher),
            Self::Number(label, op, value) => write!(f, "{label}{}{value}", op.as_str()),
            Self::Duration(label, op, ns) => write!(f, "{label}{}{}", op.as_str(), format_go_duration(*ns)),
            Self::Bytes(label, op, size) => write!(f, "{label}{}{}", op.as_str(), format_bytes(*size)),
            Self::Ip { label, is_equal, pattern } => {
                write!(f, "{label}{}ip({})", if *is_equal { "=" } else { "!=" }, quoted(pattern))
            }
            Self::And(left, right) => write!(f, "( {left} , {right} )"),
            Self::Or(left, right) => write!(f, "( {left} or {right} )"),
        }
    }
}
