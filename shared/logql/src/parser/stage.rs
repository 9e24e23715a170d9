//! Parses stream selectors and pipeline stages.

use tricord_model::MatchOp;

use super::lexer::Kind;
use super::{Parsed, Parser};
use crate::ast::{
    Extraction, LabelFormat, LabelPick, LabelValue, LineFilter, LineNeedle, LineOp, LogExpr,
    Parser as LineParser, Stage,
};

impl Parser<'_> {
    /// Parses a selector and its stages. It stops before `unwrap`, which is only valid in range aggregations.
    pub(super) fn log(&mut self) -> Parsed<LogExpr> {
        self.expect("{", "")?;
        let mut matchers = Vec::new();
        if !self.eat("}") {
            loop {
                let expected = if matchers.is_empty() { "IDENTIFIER or }" } else { "IDENTIFIER" };
                let name = self.name(expected)?;
                let op = self.match_op().ok_or_else(|| self.unexpected("= or =~ or !~ or !="))?;
                self.bump();
                let value = self.string("STRING")?;
                matchers.push(self.matcher(&name, op, &value)?);
                if self.eat("}") {
                    break;
                }
                self.expect(",", "} or ,")?;
            }
        }
        let stages = self.stages()?;
        Ok(LogExpr { matchers, stages })
    }

    pub(super) fn match_op(&self) -> Option<MatchOp> {
        match self.peek() {
            Kind::Word("=") => Some(MatchOp::Equal),
            Kind::Word("!=") => Some(MatchOp::NotEqual),
            Kind::Word("=~") => Some(MatchOp::Regex),
            Kind::Word("!~") => Some(MatchOp::NotRegex),
            _ => None,
        }
    }

    pub(super) fn stages(&mut self) -> Parsed<Vec<Stage>> {
        let mut stages = Vec::new();
        let mut height = 1;
        loop {
            if let Some(op) = self.line_op() {
                self.bump();
                stages.push(Stage::Line(self.line_filter(op)?));
            } else if self.is_at("|") && *self.ahead(1) != Kind::Word("unwrap") {
                self.bump();
                self.height = 1;
                stages.push(self.stage()?);
                height = height.max(self.height);
            } else {
                self.height = height;
                return Ok(stages);
            }
        }
    }

    fn line_op(&self) -> Option<LineOp> {
        match self.peek() {
            Kind::Word("|=") => Some(LineOp::Contains),
            Kind::Word("!=") => Some(LineOp::NotContains),
            Kind::Word("|~") => Some(LineOp::Matches),
            Kind::Word("!~") => Some(LineOp::NotMatches),
            Kind::Word("|>") => Some(LineOp::Pattern),
            Kind::Word("!>") => Some(LineOp::NotPattern),
            _ => None,
        }
    }

    fn line_filter(&mut self, op: LineOp) -> Parsed<LineFilter> {
        let mut any = Vec::new();
        loop {
            any.push(if *self.peek() == Kind::Function("ip") {
                LineNeedle::Ip(self.ip()?)
            } else {
                LineNeedle::Text(self.string("STRING or ip")?)
            });
            if !self.eat("or") {
                return Ok(LineFilter { op, any });
            }
        }
    }

    /// Parses `ip("10.0.0.0/8")`. The current token must be `ip`.
    pub(super) fn ip(&mut self) -> Parsed<String> {
        self.bump();
        self.expect("(", "(")?;
        let pattern = self.string("STRING")?;
        self.expect(")", ")")?;
        Ok(pattern)
    }

    fn stage(&mut self) -> Parsed<Stage> {
        let word = match *self.peek() {
            Kind::Word("(") | Kind::Ident(_) => return self.label_filter().map(Stage::Label),
            Kind::Word(word) => word,
            _ => return Err(self.unexpected("")),
        };
        let known = [
            "json",
            "logfmt",
            "regexp",
            "pattern",
            "unpack",
            "line_format",
            "label_format",
            "decolorize",
            "drop",
            "keep",
        ];
        if !known.contains(&word) {
            return Err(self.unexpected(""));
        }
        self.bump();
        Ok(match word {
            "json" => Stage::Parser(LineParser::Json(self.extractions()?)),
            "logfmt" => Stage::Parser(self.logfmt()?),
            "regexp" => Stage::Parser(LineParser::Regexp(self.string("STRING")?)),
            "pattern" => Stage::Parser(LineParser::Pattern(self.string("STRING")?)),
            "unpack" => Stage::Parser(LineParser::Unpack),
            "line_format" => Stage::LineFormat(self.string("STRING")?),
            "label_format" => Stage::LabelFormat(self.label_formats()?),
            "decolorize" => Stage::Decolorize,
            "drop" => Stage::Drop(self.picks()?),
            _ => Stage::Keep(self.picks()?),
        })
    }

    fn logfmt(&mut self) -> Parsed<LineParser> {
        let (mut strict, mut keep_empty) = (false, false);
        while let Kind::Flag(flag) = *self.peek() {
            strict |= flag == "--strict";
            keep_empty |= flag == "--keep-empty";
            self.bump();
        }
        Ok(LineParser::Logfmt { strict, keep_empty, fields: self.extractions()? })
    }

    /// Parses a list such as `a="b.c", d`, which may be empty.
    fn extractions(&mut self) -> Parsed<Vec<Extraction>> {
        let mut fields = Vec::new();
        if !matches!(self.peek(), Kind::Ident(_)) {
            return Ok(fields);
        }
        loop {
            let label = self.name("IDENTIFIER")?;
            let path = if self.eat("=") { self.string("STRING")? } else { label.clone() };
            fields.push(Extraction { label, path });
            if !self.eat(",") {
                return Ok(fields);
            }
        }
    }

    fn label_formats(&mut self) -> Parsed<Vec<LabelFormat>> {
        let mut formats: Vec<LabelFormat> = Vec::new();
        loop {
            let label = self.name("IDENTIFIER")?;
            self.expect("=", "=")?;
            let value = match self.peek() {
                Kind::Ident(from) => LabelValue::Rename((*from).to_owned()),
                Kind::Str(template) => LabelValue::Template(template.clone()),
                _ => return Err(self.unexpected("IDENTIFIER or STRING")),
            };
            self.bump();
            formats.push(LabelFormat { label, value });
            if !self.eat(",") {
                return Ok(formats);
            }
        }
    }

    fn picks(&mut self) -> Parsed<Vec<LabelPick>> {
        let mut picks = Vec::new();
        loop {
            let name = self.name("IDENTIFIER")?;
            picks.push(match self.match_op() {
                Some(op) => {
                    self.bump();
                    let value = self.string("STRING")?;
                    LabelPick::Matching(self.matcher(&name, op, &value)?)
                }
                None => LabelPick::Name(name),
            });
            if !self.eat(",") {
                return Ok(picks);
            }
        }
    }
}
