//! The parser: builds the syntax tree, and rejects the templates that Go rejects.
//!
//! Go lexes on demand, and its errors name the line of the last token that it read.
//! [`TemplateParser::furthest`] tracks that token, so changing where the parser looks ahead changes error
//! messages.

use std::collections::BTreeMap;

use tricord_model::text::{quote, unquote};

use crate::ast::{
    ControlBlock, NodeList, Operand, OperandKind, ParsedTemplate, Pipeline, PipelineCommand, TemplateCall,
    TemplateNode, is_blank,
};
use crate::builtin::find_function;
use crate::dialect::Dialect;
use crate::error::TemplateError;
use crate::lex::{Token, TokenKind, lex};
use crate::literal::{self, Literal};

/// The maximum nesting depth of blocks and parentheses.
const MAX_NESTING: usize = 50;

/// Parses a template. Errors refer to it by `name`.
///
/// # Errors
/// [`TemplateError`] if the syntax is invalid or a function does not exist.
pub fn parse<D: Dialect>(name: &str, text: &str) -> Result<ParsedTemplate<D>, TemplateError> {
    let (tokens, lex_error) = lex(text, D::ERROR_STYLE);
    let mut parser: TemplateParser<'_, D> = TemplateParser {
        name,
        text,
        tokens: &tokens,
        next: 0,
        furthest: 0,
        lex_error,
        action_offset: None,
        variables: vec!["$".into()],
        loop_depth: 0,
        nesting_depth: 0,
        templates: BTreeMap::new(),
    };
    let (main, _) = parser.parse_list(true)?;
    parser.define(name, main)?;
    Ok(ParsedTemplate { name: name.into(), source: text.into(), templates: parser.templates })
}

/// The token or action that ends a node list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListTerminator {
    Eof,
    End,
    Else,
}

impl ListTerminator {
    fn as_str(self) -> &'static str {
        if self == Self::Else { "{{else}}" } else { "{{end}}" }
    }
}

/// The result of parsing the tokens between `{{` and `}}`.
enum ParsedAction<D: Dialect> {
    Node(TemplateNode<D>),
    Terminator(ListTerminator),
}

struct TemplateParser<'t, D: Dialect> {
    name: &'t str,
    text: &'t str,
    tokens: &'t [Token<'t>],
    next: usize,
    /// The index of the furthest token that the parser has peeked at.
    furthest: usize,
    /// The lexer's error message, if the last token is an error.
    lex_error: String,
    /// The byte offset of the action that is being parsed.
    action_offset: Option<usize>,
    /// The variables in scope.
    variables: Vec<Box<str>>,
    loop_depth: usize,
    nesting_depth: usize,
    templates: BTreeMap<Box<str>, NodeList<D>>,
}

type ParseResult<T> = Result<T, TemplateError>;

impl<'t, D: Dialect> TemplateParser<'t, D> {
    fn line_at(&self, offset: usize) -> usize {
        1 + self.text.as_bytes()[..offset].iter().filter(|&&byte| byte == b'\n').count()
    }

    fn error(&self, message: &str) -> TemplateError {
        let index = if D::ERROR_STYLE.is_loki() { self.next.saturating_sub(1) } else { self.furthest };
        let line = self.line_at(self.tokens[index].offset);
        TemplateError(format!("template: {}:{line}: {message}", self.name))
    }

    fn peek(&mut self) -> Token<'t> {
        self.furthest = self.furthest.max(self.next);
        self.tokens[self.next]
    }

    /// Consumes a token. Never advances past the last token, which marks the end of the input or a lexical
    /// error.
    fn take(&mut self) -> Token<'t> {
        let token = self.peek();
        self.next = (self.next + 1).min(self.tokens.len() - 1);
        token
    }

    fn peek_non_space(&mut self) -> Token<'t> {
        while self.peek().kind == TokenKind::Space {
            self.next += 1;
        }
        self.peek()
    }

    fn take_non_space(&mut self) -> Token<'t> {
        self.peek_non_space();
        self.take()
    }

    /// Consumes the next non-space token if it is `keyword`, and returns whether it did.
    fn take_keyword(&mut self, keyword: &str) -> bool {
        let token = self.peek_non_space();
        let is_match = token.kind == TokenKind::Keyword && token.text == keyword;
        if is_match {
            self.take();
        }
        is_match
    }

    fn unexpected(&self, token: Token<'_>, context: &str) -> TemplateError {
        let description = match token.kind {
            TokenKind::Error => return self.lexical_error(token),
            TokenKind::Eof => "EOF".into(),
            TokenKind::Keyword | TokenKind::Dot => format!("<{}>", token.text),
            _ if token.text.len() > 10 => {
                let prefix: String = token.text.chars().take(10).collect();
                format!("{}...", quote(&prefix))
            }
            _ => quote(token.text),
        };
        self.error(&format!("unexpected {description} in {context}"))
    }

    fn lexical_error(&self, token: Token<'_>) -> TemplateError {
        let start_line = self
            .action_offset
            .map(|offset| self.line_at(offset))
            .filter(|&line| line != self.line_at(token.offset));
        let reason = &self.lex_error;
        let Some(line) = start_line.filter(|_| !D::ERROR_STYLE.is_loki()) else { return self.error(reason) };
        let connector = if reason.ends_with(" action") { "started at" } else { "in action started at" };
        self.error(&format!("{reason} {connector} {}:{line}", self.name))
    }

    fn expect(&mut self, kind: TokenKind, context: &str) -> ParseResult<Token<'t>> {
        let token = self.take_non_space();
        if token.kind == kind { Ok(token) } else { Err(self.unexpected(token, context)) }
    }

    /// Enters a block or parenthesis. `construct` names it in the error.
    fn enter_nested(&mut self, construct: &str) -> ParseResult<()> {
        self.nesting_depth += 1;
        if self.nesting_depth <= MAX_NESTING {
            Ok(())
        } else if D::ERROR_STYLE.is_loki() {
            Err(self.error(&format!("{construct} are nested too deeply")))
        } else {
            Err(self.error(&format!("blocks or parentheses are nested more than {MAX_NESTING} deep")))
        }
    }

    /// Adds a named template. Redefining a name is an error unless one of the two definitions is only
    /// whitespace.
    fn define(&mut self, name: &str, list: NodeList<D>) -> ParseResult<()> {
        match self.templates.get(name) {
            Some(existing) if !is_blank(existing) && !is_blank(&list) => {
                let name = quote(name);
                Err(self.error(&format!("template: multiple definition of template {name}")))
            }
            Some(existing) if !is_blank(existing) => Ok(()),
            _ => {
                self.templates.insert(name.into(), list);
                Ok(())
            }
        }
    }

    /// Parses nodes up to `end`, `else` or the end of the input. Only the top-level list may contain
    /// `define`.
    fn parse_list(&mut self, is_top_level: bool) -> ParseResult<(NodeList<D>, ListTerminator)> {
        self.enter_nested("blocks")?;
        let mut list = Vec::new();
        let terminator = loop {
            let token = self.take_non_space();
            match token.kind {
                TokenKind::Text => list.push(TemplateNode::Text(token.text.into())),
                TokenKind::LeftDelimiter if is_top_level && self.take_keyword("define") => {
                    self.parse_definition()?
                }
                TokenKind::LeftDelimiter => {
                    self.action_offset = Some(token.offset);
                    let action = self.parse_action()?;
                    self.action_offset = None;
                    match action {
                        ParsedAction::Node(node) => list.push(node),
                        ParsedAction::Terminator(terminator) if is_top_level => {
                            return Err(self.error(&format!("unexpected {}", terminator.as_str())));
                        }
                        ParsedAction::Terminator(terminator) => break terminator,
                    }
                }
                TokenKind::Eof if is_top_level => break ListTerminator::Eof,
                TokenKind::Eof => return Err(self.error("unexpected EOF")),
                _ => return Err(self.unexpected(token, "input")),
            }
        };
        self.nesting_depth -= 1;
        Ok((list, terminator))
    }

    fn parse_template_name(&mut self, context: &str) -> ParseResult<Box<str>> {
        let token = self.take_non_space();
        match token.kind {
            TokenKind::QuotedString | TokenKind::RawString => {
                let name = unquote(token.text).ok_or_else(|| self.error("invalid syntax"))?;
                Ok(String::from_utf8_lossy(&name).into())
            }
            _ => Err(self.unexpected(token, context)),
        }
    }

    /// Parses the body of `define` or `block`, which has a new scope that contains only `$`.
    fn parse_template_body(&mut self, context: &str) -> ParseResult<NodeList<D>> {
        let variables = std::mem::replace(&mut self.variables, vec!["$".into()]);
        let loop_depth = std::mem::take(&mut self.loop_depth);
        let action_offset = self.action_offset.take();
        let (list, terminator) = self.parse_list(false)?;
        if terminator != ListTerminator::End {
            return Err(self.error(&format!("unexpected {} in {context}", terminator.as_str())));
        }
        self.variables = variables;
        self.loop_depth = loop_depth;
        self.action_offset = action_offset;
        Ok(list)
    }

    fn parse_definition(&mut self) -> ParseResult<()> {
        let name = self.parse_template_name("define clause")?;
        self.expect(TokenKind::RightDelimiter, "define clause")?;
        let list = self.parse_template_body("define clause")?;
        self.define(&name, list)
    }

    fn parse_action(&mut self) -> ParseResult<ParsedAction<D>> {
        let token = self.peek_non_space();
        let keyword = if token.kind == TokenKind::Keyword { token.text } else { "" };
        if matches!(keyword, "" | "nil" | "define") {
            return Ok(ParsedAction::Node(TemplateNode::Action(
                self.parse_pipeline("command", TokenKind::RightDelimiter)?,
            )));
        }
        self.take();
        Ok(ParsedAction::Node(match keyword {
            "if" => TemplateNode::If(self.parse_control_block(keyword)?),
            "with" => TemplateNode::With(self.parse_control_block(keyword)?),
            "range" => TemplateNode::Range(self.parse_control_block(keyword)?),
            "end" => {
                self.expect(TokenKind::RightDelimiter, "end")?;
                return Ok(ParsedAction::Terminator(ListTerminator::End));
            }
            "else" => {
                // In `else if` and `else with`, leave the second keyword for `parse_control_block` to
                // consume, because the enclosing block determines which keyword is allowed.
                let next = self.peek_non_space();
                if next.kind != TokenKind::Keyword || !matches!(next.text, "if" | "with") {
                    self.expect(TokenKind::RightDelimiter, "else")?;
                }
                return Ok(ParsedAction::Terminator(ListTerminator::Else));
            }
            "break" | "continue" => {
                let action_text = format!("{{{{{keyword}}}}}");
                self.expect(TokenKind::RightDelimiter, &action_text)?;
                if self.loop_depth == 0 {
                    return Err(self.error(&format!("{action_text} outside {{{{range}}}}")));
                }
                if keyword == "break" { TemplateNode::Break } else { TemplateNode::Continue }
            }
            "template" => {
                let offset = self.peek_non_space().offset;
                let name = self.parse_template_name("template clause")?;
                let argument = if self.peek_non_space().kind == TokenKind::RightDelimiter {
                    self.take();
                    None
                } else {
                    Some(self.parse_pipeline("template clause", TokenKind::RightDelimiter)?)
                };
                TemplateNode::TemplateCall(TemplateCall { offset, name, argument })
            }
            _ => {
                let offset = self.peek_non_space().offset;
                let name = self.parse_template_name("block clause")?;
                let argument = Some(self.parse_pipeline("block clause", TokenKind::RightDelimiter)?);
                let list = self.parse_template_body("block clause")?;
                self.define(&name, list)?;
                TemplateNode::TemplateCall(TemplateCall { offset, name, argument })
            }
        }))
    }

    /// Parses an `if`, `with` or `range` block, from after the keyword through its `end`.
    fn parse_control_block(&mut self, keyword: &str) -> ParseResult<ControlBlock<D>> {
        let (scope, nesting_depth) = (self.variables.len(), self.nesting_depth);
        let is_loop = keyword == "range";
        let mut block = ControlBlock { arms: Vec::new(), else_body: Vec::new() };
        loop {
            let pipe = self.parse_pipeline(keyword, TokenKind::RightDelimiter)?;
            self.loop_depth += usize::from(is_loop);
            let (list, terminator) = self.parse_list(false)?;
            self.loop_depth -= usize::from(is_loop);
            block.arms.push((pipe, list));
            if terminator == ListTerminator::End {
                break;
            }
            let next = self.peek();
            if !is_loop && next.kind == TokenKind::Keyword && next.text == keyword {
                self.take();
                if D::NESTS_ELSE_IF {
                    self.enter_nested("blocks")?;
                }
                continue;
            }
            if D::ERROR_STYLE.is_loki() && next.kind == TokenKind::Keyword && next.text == "with" {
                return Err(self.unexpected(next, "else"));
            }
            let (else_body, terminator) = self.parse_list(false)?;
            if terminator != ListTerminator::End {
                return Err(self.error(&format!("expected end; found {}", terminator.as_str())));
            }
            block.else_body = else_body;
            break;
        }
        self.variables.truncate(scope);
        self.nesting_depth = nesting_depth;
        Ok(block)
    }

    fn parse_pipeline(&mut self, context: &str, end: TokenKind) -> ParseResult<Pipeline<D>> {
        let mut pipe: Pipeline<D> = Pipeline {
            offset: self.peek_non_space().offset,
            variables: Vec::new(),
            is_assignment: false,
            commands: Vec::new(),
        };
        self.parse_declarations(&mut pipe, context)?;
        loop {
            let token = self.peek_non_space();
            match token.kind {
                kind if kind == end => {
                    self.take();
                    break;
                }
                TokenKind::Keyword if token.text != "nil" => return Err(self.unexpected(token, context)),
                TokenKind::Bool
                | TokenKind::Char
                | TokenKind::Dot
                | TokenKind::Field
                | TokenKind::Identifier
                | TokenKind::Keyword
                | TokenKind::Number
                | TokenKind::OpenParen
                | TokenKind::QuotedString
                | TokenKind::RawString
                | TokenKind::Variable => pipe.commands.push(self.parse_command()?),
                _ => return Err(self.unexpected(token, context)),
            }
        }
        if pipe.commands.is_empty() {
            return Err(self.error(&format!("missing value for {context}")));
        }
        for (index, command) in pipe.commands.iter().enumerate().skip(1) {
            if let OperandKind::Constant(..) | OperandKind::Dot | OperandKind::Nil = command.operands[0].kind
            {
                return Err(self.error(&format!("non executable command in pipeline stage {}", index + 1)));
            }
        }
        Ok(pipe)
    }

    /// Parses an optional `$x :=` or `$x =`. `range` also accepts `$i, $x :=`.
    fn parse_declarations(&mut self, pipe: &mut Pipeline<D>, context: &str) -> ParseResult<()> {
        while self.peek_non_space().kind == TokenKind::Variable {
            let start = self.next;
            let variable = self.take();
            let next = self.peek_non_space();
            let has_comma = next.kind == TokenKind::Punctuation && next.text == ",";
            if !has_comma && !matches!(next.kind, TokenKind::Declare | TokenKind::Assign) {
                self.next = start;
                return Ok(());
            }
            self.take();
            pipe.variables.push(variable.text.into());
            self.variables.push(variable.text.into());
            if !has_comma {
                pipe.is_assignment = next.kind == TokenKind::Assign;
                return Ok(());
            }
            if context != "range" || pipe.variables.len() > 1 {
                return Err(self.error(&format!("too many declarations in {context}")));
            }
            if !matches!(
                self.peek_non_space().kind,
                TokenKind::Variable | TokenKind::RightDelimiter | TokenKind::CloseParen
            ) {
                return Err(self.error("range can only initialize variables"));
            }
        }
        Ok(())
    }

    fn parse_command(&mut self) -> ParseResult<PipelineCommand<D>> {
        let offset = self.peek_non_space().offset;
        let mut operands: Vec<Operand<D>> = Vec::new();
        loop {
            self.peek_non_space();
            operands.extend(self.parse_operand()?);
            let token = self.peek();
            match token.kind {
                TokenKind::Space => {}
                TokenKind::RightDelimiter | TokenKind::CloseParen => break,
                TokenKind::Pipe => {
                    self.take();
                    break;
                }
                _ => return Err(self.unexpected(token, "operand")),
            }
        }
        if operands.is_empty() {
            return Err(self.error("empty command"));
        }
        Ok(PipelineCommand::new(offset, operands))
    }

    /// Parses a term and the field accesses that follow it.
    fn parse_operand(&mut self) -> ParseResult<Option<Operand<D>>> {
        let Some(mut operand) = self.parse_term()? else { return Ok(None) };
        if self.peek().kind != TokenKind::Field {
            return Ok(Some(operand));
        }
        let offset = self.peek().offset;
        let mut names = Vec::new();
        while self.peek().kind == TokenKind::Field {
            names.push(self.take().text[1..].into());
        }
        match &mut operand.kind {
            OperandKind::Field(existing) | OperandKind::Variable(_, existing) => {
                existing.append(&mut names);
                operand.offset = offset;
            }
            OperandKind::Dot | OperandKind::Nil | OperandKind::Constant(..) => {
                let term = quote(&operand.to_string());
                return Err(self.error(&format!("unexpected . after term {term}")));
            }
            _ => operand = Operand { offset, kind: OperandKind::Chain(Box::new(operand), names) },
        }
        Ok(Some(operand))
    }

    fn parse_term(&mut self) -> ParseResult<Option<Operand<D>>> {
        let token = self.peek();
        let constant = |value| OperandKind::<D>::Constant(value, token.text.into());
        let term = match token.kind {
            TokenKind::Dot => OperandKind::Dot,
            TokenKind::Keyword if token.text == "nil" => OperandKind::Nil,
            TokenKind::Bool => constant(Literal::Bool(token.text == "true")),
            TokenKind::Field => OperandKind::Field(vec![token.text[1..].into()]),
            TokenKind::Number => constant(
                literal::parse_number(token.text, D::ERROR_STYLE).map_err(|reason| self.error(&reason))?,
            ),
            TokenKind::Char => {
                constant(literal::parse_char(token.text).map_err(|reason| self.error(&reason))?)
            }
            TokenKind::QuotedString | TokenKind::RawString => {
                let text = unquote(token.text).ok_or_else(|| self.error("invalid syntax"))?;
                constant(Literal::Text(text.into()))
            }
            TokenKind::Variable if self.variables.iter().any(|existing| **existing == *token.text) => {
                OperandKind::Variable(token.text.into(), Vec::new())
            }
            TokenKind::Variable => {
                let name = quote(token.text);
                return Err(self.error(&format!("undefined variable {name}")));
            }
            TokenKind::Identifier => match find_function::<D>(token.text) {
                Some(function) => OperandKind::Function(function),
                None => {
                    let name = quote(token.text);
                    return Err(self.error(&format!("function {name} not defined")));
                }
            },
            TokenKind::OpenParen => {
                self.take();
                self.enter_nested("parentheses")?;
                let pipe = self.parse_pipeline("parenthesized pipeline", TokenKind::CloseParen)?;
                self.nesting_depth -= 1;
                return Ok(Some(Operand { offset: token.offset, kind: OperandKind::Pipe(Box::new(pipe)) }));
            }
            _ => return Ok(None),
        };
        self.take();
        Ok(Some(Operand { offset: token.offset, kind: term }))
    }
}
