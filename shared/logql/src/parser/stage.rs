//! Parses stream selectors and pipeline stages.

use tricord_model::MatchOp;

use super::lexer::TokenKind;
use super::{ParseResult, Parser};
use crate::ast::{
    Extraction, LabelFormat, LabelSelector, LabelValue, LineFilter, LineNeedle, LineOp, LogExpr,
    Parser as LineParser, Stage,
};

impl Parser<'_> {
    /// Parses a selector and its stages. It stops before `unwrap`, which is only valid in range aggregations.
    pub(super) fn parse_log_expr(&mut self) -> ParseResult<LogExpr> {
        self.expect("{", "")?;
        let mut matchers = Vec::new();
        if !self.eat("}") {
            loop {
                let expected = if matchers.is_empty() { "IDENTIFIER or }" } else { "IDENTIFIER" };
                let name = self.expect_identifier(expected)?;
                let op = self.peek_match_op().ok_or_else(|| self.unexpected_token("= or =~ or !~ or !="))?;
                self.bump();
                let value = self.expect_string("STRING")?;
                matchers.push(self.build_matcher(&name, op, &value)?);
                if self.eat("}") {
                    break;
                }
                self.expect(",", "} or ,")?;
            }
        }
        let stages = self.parse_stages()?;
        Ok(LogExpr { matchers, stages })
    }

    pub(super) fn peek_match_op(&self) -> Option<MatchOp> {
        match self.peek() {
            TokenKind::Word(word) => MatchOp::from_name(word),
            _ => None,
        }
    }

    pub(super) fn parse_stages(&mut self) -> ParseResult<Vec<Stage>> {
        let mut stages = Vec::new();
        let mut height = 1;
        loop {
            if let Some(op) = self.peek_line_op() {
                self.bump();
                stages.push(Stage::Line(self.parse_line_filter(op)?));
            } else if self.is_at("|") && *self.lookahead(1) != TokenKind::Word("unwrap") {
                self.bump();
                self.height = 1;
                stages.push(self.parse_stage()?);
                height = height.max(self.height);
            } else {
                self.height = height;
                return Ok(stages);
            }
        }
    }

    fn peek_line_op(&self) -> Option<LineOp> {
        match self.peek() {
            TokenKind::Word(word) => LineOp::from_name(word),
            _ => None,
        }
    }

    fn parse_line_filter(&mut self, op: LineOp) -> ParseResult<LineFilter> {
        let mut any = Vec::new();
        loop {
            any.push(if *self.peek() == TokenKind::Function("ip") {
                LineNeedle::Ip(self.parse_ip()?)
            } else {
                LineNeedle::Text(self.expect_string("STRING or ip")?)
            });
            if !self.eat("or") {
                return Ok(LineFilter { op, any });
            }
        }
    }

    /// Parses `ip("10.0.0.0/8")`. The current token must be `ip`.
    pub(super) fn parse_ip(&mut self) -> ParseResult<String> {
        self.bump();
        self.expect("(", "(")?;
        let pattern = self.expect_string("STRING")?;
        self.expect(")", ")")?;
        Ok(pattern)
    }

    fn parse_stage(&mut self) -> ParseResult<Stage> {
        let word = match *self.peek() {
            TokenKind::Word("(") | TokenKind::Ident(_) => return self.parse_label_filter().map(Stage::Label),
            TokenKind::Word(word) => word,
            _ => return Err(self.unexpected_token("")),
        };
        let stage_keywords = [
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
        if !stage_keywords.contains(&word) {
            return Err(self.unexpected_token(""));
        }
        self.bump();
        Ok(match word {
            "json" => Stage::Parser(LineParser::Json(self.parse_extractions()?)),
            "logfmt" => Stage::Parser(self.parse_logfmt()?),
            "regexp" => Stage::Parser(LineParser::Regexp(self.expect_string("STRING")?)),
            "pattern" => Stage::Parser(LineParser::Pattern(self.expect_string("STRING")?)),
            "unpack" => Stage::Parser(LineParser::Unpack),
            "line_format" => Stage::LineFormat(self.expect_string("STRING")?),
            "label_format" => Stage::LabelFormat(self.parse_label_formats()?),
            "decolorize" => Stage::Decolorize,
            "drop" => Stage::Drop(self.parse_label_selectors()?),
            _ => Stage::Keep(self.parse_label_selectors()?),
        })
    }

    fn parse_logfmt(&mut self) -> ParseResult<LineParser> {
        let (mut strict, mut keep_empty) = (false, false);
        while let TokenKind::Flag(flag) = *self.peek() {
            strict |= flag == "--strict";
            keep_empty |= flag == "--keep-empty";
            self.bump();
        }
        Ok(LineParser::Logfmt { strict, keep_empty, fields: self.parse_extractions()? })
    }

    /// Parses a list such as `a="b.c", d`, which may be empty.
    fn parse_extractions(&mut self) -> ParseResult<Vec<Extraction>> {
        let mut fields = Vec::new();
        if !matches!(self.peek(), TokenKind::Ident(_)) {
            return Ok(fields);
        }
        loop {
            let label = self.expect_identifier("IDENTIFIER")?;
            let path = if self.eat("=") { self.expect_string("STRING")? } else { label.clone() };
            fields.push(Extraction { label, path });
            if !self.eat(",") {
                return Ok(fields);
            }
        }
    }

    fn parse_label_formats(&mut self) -> ParseResult<Vec<LabelFormat>> {
        let mut formats: Vec<LabelFormat> = Vec::new();
        loop {
            let label = self.expect_identifier("IDENTIFIER")?;
            self.expect("=", "=")?;
            let value = match self.peek() {
                TokenKind::Ident(from) => LabelValue::Rename((*from).to_owned()),
                TokenKind::Str(template) => LabelValue::Template(template.clone()),
                _ => return Err(self.unexpected_token("IDENTIFIER or STRING")),
            };
            self.bump();
            formats.push(LabelFormat { label, value });
            if !self.eat(",") {
                return Ok(formats);
            }
        }
    }

    fn parse_label_selectors(&mut self) -> ParseResult<Vec<LabelSelector>> {
        let mut selectors = Vec::new();
        loop {
            let name = self.expect_identifier("IDENTIFIER")?;
            selectors.push(match self.peek_match_op() {
                Some(op) => {
                    self.bump();
                    let value = self.expect_string("STRING")?;
                    LabelSelector::Matching(self.build_matcher(&name, op, &value)?)
                }
                None => LabelSelector::Name(name),
            });
            if !self.eat(",") {
                return Ok(selectors);
            }
        }
    }
}
