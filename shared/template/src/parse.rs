//! The parser: builds the syntax tree, and rejects the templates that Go rejects.
//!
//! Go lexes on demand, and its errors name the line of the last token that it read.
//! [`TemplateParser::furthest`] tracks that token, so changing where the parser looks ahead changes error
//! messages.

use std::collections::BTreeMap;

use crate::ast::{Branch, Call, Command, List, Node, Pipe, Program, Term, Word};
use crate::builtin::find_function;
use crate::dialect::Dialect;
use crate::error::TemplateError;
use crate::escape::quote;
use crate::lex::{Kind, Token, lex};
use crate::literal::{self, Constant};

/// The maximum nesting depth of blocks and parentheses.
const MAX_NESTING: usize = 50;

/// Parses a template. Errors refer to it by `name`.
///
/// # Errors
/// [`TemplateError`] if the syntax is invalid or a function does not exist.
pub fn parse<D: Dialect>(name: &str, text: &str) -> Result<Program<D>, TemplateError> {
    let (tokens, broken) = lex(text, D::ERROR_STYLE);
    let mut parser: Parser<'_, D> = Parser {
        name,
        text,
        tokens: &tokens,
        next: 0,
        furthest: 0,
        broken,
        action: None,
        variables: vec!["$".into()],
        loops: 0,
        nesting: 0,
        templates: BTreeMap::new(),
    };
    let (main, _) = parser.list(true)?;
    parser.define(name, main)?;
    Ok(Program { name: name.into(), text: text.into(), templates: parser.templates })
}

/// The token or action that ends a node list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListTerminator {
    Text,
    End,
    Else,
}

impl ListTerminator {
    fn word(self) -> &'static str {
        if self == Self::Else { "{{else}}" } else { "{{end}}" }
    }
}

/// The result of parsing the tokens between `{{` and `}}`.
enum Action<D: Dialect> {
    Node(Node<D>),
    Terminator(ListTerminator),
}

struct Parser<'t, D: Dialect> {
    name: &'t str,
    text: &'t str,
    tokens: &'t [Token<'t>],
    next: usize,
    /// The index of the furthest token that the parser has peeked at.
    furthest: usize,
    /// The lexer's error message, if the last token is an error.
    broken: String,
    /// The byte offset of the action that is being parsed.
    action: Option<usize>,
    /// The variables in scope.
    variables: Vec<Box<str>>,
    loops: usize,
    nesting: usize,
    templates: BTreeMap<Box<str>, List<D>>,
}

type ParseResult<T> = Result<T, TemplateError>;

impl<'t, D: Dialect> Parser<'t, D> {
    fn line(&self, at: usize) -> usize {
        1 + self.text.as_bytes()[..at].iter().filter(|&&byte| byte == b'\n').count()
    }

    fn error(&self, message: &str) -> TemplateError {
        let index = if D::ERROR_STYLE.is_loki() { self.next.saturating_sub(1) } else { self.furthest };
        let line = self.line(self.tokens[index].at);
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

    fn peek_word(&mut self) -> Token<'t> {
        while self.peek().kind == Kind::Space {
            self.next += 1;
        }
        self.peek()
    }

    fn take_word(&mut self) -> Token<'t> {
        self.peek_word();
        self.take()
    }

    /// Consumes the next non-space token if it is `keyword`, and returns whether it did.
    fn take_keyword(&mut self, word: &str) -> bool {
        let token = self.peek_word();
        let is_it = token.kind == Kind::Keyword && token.text == word;
        if is_it {
            self.take();
        }
        is_it
    }

    fn unexpected(&self, token: Token<'_>, context: &str) -> TemplateError {
        let written = match token.kind {
            Kind::Broken => return self.broken_off(token),
            Kind::End => "EOF".into(),
            Kind::Keyword | Kind::Dot => format!("<{}>", token.text),
            _ if token.text.len() > 10 => {
                let begin: String = token.text.chars().take(10).collect();
                format!("{}...", quote(begin.as_bytes(), '"', false))
            }
            _ => quote(token.text.as_bytes(), '"', false),
        };
        self.error(&format!("unexpected {written} in {context}"))
    }

    fn broken_off(&self, token: Token<'_>) -> TemplateError {
        let begin = self.action.map(|at| self.line(at)).filter(|&line| line != self.line(token.at));
        let reason = &self.broken;
        let Some(line) = begin.filter(|_| !D::ERROR_STYLE.is_loki()) else { return self.error(reason) };
        let place = if reason.ends_with(" action") { "started at" } else { "in action started at" };
        self.error(&format!("{reason} {place} {}:{line}", self.name))
    }

    fn expect(&mut self, kind: Kind, context: &str) -> ParseResult<Token<'t>> {
        let token = self.take_word();
        if token.kind == kind { Ok(token) } else { Err(self.unexpected(token, context)) }
    }

    /// Enters a block or parenthesis. `construct` names it in the error.
    fn nest(&mut self, construct: &str) -> ParseResult<()> {
        self.nesting += 1;
        if self.nesting <= MAX_NESTING {
            Ok(())
        } else if D::ERROR_STYLE.is_loki() {
            Err(self.error(&format!("{construct} are nested too deeply")))
        } else {
            Err(self.error(&format!("blocks or parentheses are nested more than {MAX_NESTING} deep")))
        }
    }

    /// Adds a named template. Redefining a name is an error unless one of the two definitions is only
    /// whitespace.
    fn define(&mut self, name: &str, list: List<D>) -> ParseResult<()> {
        let is_empty = |list: &List<D>| {
            list.iter().all(|node| matches!(node, Node::Text(text) if text.trim().is_empty()))
        };
        match self.templates.get(name) {
            Some(known) if !is_empty(known) && !is_empty(&list) => {
                let name = quote(name.as_bytes(), '"', false);
                Err(self.error(&format!("template: multiple definition of template {name}")))
            }
            Some(known) if !is_empty(known) => Ok(()),
            _ => {
                self.templates.insert(name.into(), list);
                Ok(())
            }
        }
    }

    /// Parses nodes up to `end`, `else` or the end of the input. Only the top-level list may contain
    /// `define`.
    fn list(&mut self, outermost: bool) -> ParseResult<(List<D>, ListTerminator)> {
        self.nest("blocks")?;
        let mut list = Vec::new();
        let ending = loop {
            let token = self.take_word();
            match token.kind {
                Kind::Text => list.push(Node::Text(token.text.into())),
                Kind::Open if outermost && self.take_keyword("define") => self.definition()?,
                Kind::Open => {
                    self.action = Some(token.at);
                    let action = self.action()?;
                    self.action = None;
                    match action {
                        Action::Node(node) => list.push(node),
                        Action::Terminator(ending) if outermost => {
                            return Err(self.error(&format!("unexpected {}", ending.word())));
                        }
                        Action::Terminator(ending) => break ending,
                    }
                }
                Kind::End if outermost => break ListTerminator::Text,
                Kind::End => return Err(self.error("unexpected EOF")),
                _ => return Err(self.unexpected(token, "input")),
            }
        };
        self.nesting -= 1;
        Ok((list, ending))
    }

    fn template_name(&mut self, context: &str) -> ParseResult<Box<str>> {
        let token = self.take_word();
        match token.kind {
            Kind::Quoted | Kind::Raw => {
                let name = literal::text(token.text).map_err(|reason| self.error(&reason))?;
                Ok(String::from_utf8_lossy(&name).into())
            }
            _ => Err(self.unexpected(token, context)),
        }
    }

    /// Parses the body of `define` or `block`, which has a new scope that contains only `$`.
    fn body(&mut self, context: &str) -> ParseResult<List<D>> {
        let variables = std::mem::replace(&mut self.variables, vec!["$".into()]);
        let loops = std::mem::take(&mut self.loops);
        let action = self.action.take();
        let (list, ending) = self.list(false)?;
        if ending != ListTerminator::End {
            return Err(self.error(&format!("unexpected {} in {context}", ending.word())));
        }
        self.variables = variables;
        self.loops = loops;
        self.action = action;
        Ok(list)
    }

    fn definition(&mut self) -> ParseResult<()> {
        let name = self.template_name("define clause")?;
        self.expect(Kind::Close, "define clause")?;
        let list = self.body("define clause")?;
        self.define(&name, list)
    }

    fn action(&mut self) -> ParseResult<Action<D>> {
        let token = self.peek_word();
        let word = if token.kind == Kind::Keyword { token.text } else { "" };
        if matches!(word, "" | "nil" | "define") {
            return Ok(Action::Node(Node::Action(self.pipe("command", Kind::Close)?)));
        }
        self.take();
        Ok(Action::Node(match word {
            "if" => Node::If(self.branch(word)?),
            "with" => Node::With(self.branch(word)?),
            "range" => Node::Range(self.branch(word)?),
            "end" => {
                self.expect(Kind::Close, "end")?;
                return Ok(Action::Terminator(ListTerminator::End));
            }
            "else" => {
                // In `else if` and `else with`, `parse_control_block` consumes the second keyword, because it
                // depends on the enclosing block.
                let next = self.peek_word();
                if next.kind != Kind::Keyword || !matches!(next.text, "if" | "with") {
                    self.expect(Kind::Close, "else")?;
                }
                return Ok(Action::Terminator(ListTerminator::Else));
            }
            "break" | "continue" => {
                let written = format!("{{{{{word}}}}}");
                self.expect(Kind::Close, &written)?;
                if self.loops == 0 {
                    return Err(self.error(&format!("{written} outside {{{{range}}}}")));
                }
                if word == "break" { Node::Break } else { Node::Continue }
            }
            "template" => {
                let at = self.peek_word().at;
                let name = self.template_name("template clause")?;
                let with = if self.peek_word().kind == Kind::Close {
                    self.take();
                    None
                } else {
                    Some(self.pipe("template clause", Kind::Close)?)
                };
                Node::Call(Call { at, name, with })
            }
            _ => {
                let at = self.peek_word().at;
                let name = self.template_name("block clause")?;
                let with = Some(self.pipe("block clause", Kind::Close)?);
                let list = self.body("block clause")?;
                self.define(&name, list)?;
                Node::Call(Call { at, name, with })
            }
        }))
    }

    /// Parses an `if`, `with` or `range` block, from after the keyword through its `end`.
    fn branch(&mut self, word: &str) -> ParseResult<Branch<D>> {
        let (seen, nesting) = (self.variables.len(), self.nesting);
        let is_loop = word == "range";
        let mut branch = Branch { arms: Vec::new(), otherwise: Vec::new() };
        loop {
            let pipe = self.pipe(word, Kind::Close)?;
            self.loops += usize::from(is_loop);
            let (list, ending) = self.list(false)?;
            self.loops -= usize::from(is_loop);
            branch.arms.push((pipe, list));
            if ending == ListTerminator::End {
                break;
            }
            let next = self.peek();
            if !is_loop && next.kind == Kind::Keyword && next.text == word {
                self.take();
                if D::NESTS_ELSE_IF {
                    self.nest("blocks")?;
                }
                continue;
            }
            if D::ERROR_STYLE.is_loki() && next.kind == Kind::Keyword && next.text == "with" {
                return Err(self.unexpected(next, "else"));
            }
            let (otherwise, ending) = self.list(false)?;
            if ending != ListTerminator::End {
                return Err(self.error(&format!("expected end; found {}", ending.word())));
            }
            branch.otherwise = otherwise;
            break;
        }
        self.variables.truncate(seen);
        self.nesting = nesting;
        Ok(branch)
    }

    fn pipe(&mut self, context: &str, end: Kind) -> ParseResult<Pipe<D>> {
        let mut pipe: Pipe<D> =
            Pipe { at: self.peek_word().at, variables: Vec::new(), assigns: false, commands: Vec::new() };
        self.declarations(&mut pipe, context)?;
        loop {
            let token = self.peek_word();
            match token.kind {
                kind if kind == end => {
                    self.take();
                    break;
                }
                Kind::Keyword if token.text != "nil" => return Err(self.unexpected(token, context)),
                Kind::Bool
                | Kind::Char
                | Kind::Dot
                | Kind::Field
                | Kind::Identifier
                | Kind::Keyword
                | Kind::Number
                | Kind::OpenParen
                | Kind::Quoted
                | Kind::Raw
                | Kind::Variable => pipe.commands.push(self.command()?),
                _ => return Err(self.unexpected(token, context)),
            }
        }
        if pipe.commands.is_empty() {
            return Err(self.error(&format!("missing value for {context}")));
        }
        for (index, command) in pipe.commands.iter().enumerate().skip(1) {
            if let Term::Constant(..) | Term::Dot | Term::Nil = command.words[0].term {
                return Err(self.error(&format!("non executable command in pipeline stage {}", index + 1)));
            }
        }
        Ok(pipe)
    }

    /// Parses an optional `$x :=` or `$x =`. `range` also accepts `$i, $x :=`.
    fn declarations(&mut self, pipe: &mut Pipe<D>, context: &str) -> ParseResult<()> {
        while self.peek_word().kind == Kind::Variable {
            let begin = self.next;
            let variable = self.take();
            let next = self.peek_word();
            let is_listed = next.kind == Kind::Mark && next.text == ",";
            if !is_listed && !matches!(next.kind, Kind::Declare | Kind::Assign) {
                self.next = begin;
                return Ok(());
            }
            self.take();
            pipe.variables.push(variable.text.into());
            self.variables.push(variable.text.into());
            if !is_listed {
                pipe.assigns = next.kind == Kind::Assign;
                return Ok(());
            }
            if context != "range" || pipe.variables.len() > 1 {
                return Err(self.error(&format!("too many declarations in {context}")));
            }
            if !matches!(self.peek_word().kind, Kind::Variable | Kind::Close | Kind::CloseParen) {
                return Err(self.error("range can only initialize variables"));
            }
        }
        Ok(())
    }

    fn command(&mut self) -> ParseResult<Command<D>> {
        let at = self.peek_word().at;
        let mut words: Vec<Word<D>> = Vec::new();
        loop {
            self.peek_word();
            words.extend(self.operand()?);
            let token = self.peek();
            match token.kind {
                Kind::Space => {}
                Kind::Close | Kind::CloseParen => break,
                Kind::Bar => {
                    self.take();
                    break;
                }
                _ => return Err(self.unexpected(token, "operand")),
            }
        }
        if words.is_empty() {
            return Err(self.error("empty command"));
        }
        Ok(Command::new(at, words))
    }

    /// Parses a term and the field accesses that follow it.
    fn operand(&mut self) -> ParseResult<Option<Word<D>>> {
        let Some(mut word) = self.term()? else { return Ok(None) };
        if self.peek().kind != Kind::Field {
            return Ok(Some(word));
        }
        let at = self.peek().at;
        let mut names = Vec::new();
        while self.peek().kind == Kind::Field {
            names.push(self.take().text[1..].into());
        }
        match &mut word.term {
            Term::Field(known) | Term::Variable(_, known) => {
                known.append(&mut names);
                word.at = at;
            }
            Term::Dot | Term::Nil | Term::Constant(..) => {
                let term = quote(word.to_string().as_bytes(), '"', false);
                return Err(self.error(&format!("unexpected . after term {term}")));
            }
            _ => word = Word { at, term: Term::Chain(Box::new(word), names) },
        }
        Ok(Some(word))
    }

    fn term(&mut self) -> ParseResult<Option<Word<D>>> {
        let token = self.peek();
        let constant = |value| Term::<D>::Constant(value, token.text.into());
        let term = match token.kind {
            Kind::Dot => Term::Dot,
            Kind::Keyword if token.text == "nil" => Term::Nil,
            Kind::Bool => constant(Constant::Bool(token.text == "true")),
            Kind::Field => Term::Field(vec![token.text[1..].into()]),
            Kind::Number => {
                constant(literal::number(token.text, D::ERROR_STYLE).map_err(|reason| self.error(&reason))?)
            }
            Kind::Char => constant(literal::character(token.text).map_err(|reason| self.error(&reason))?),
            Kind::Quoted | Kind::Raw => {
                let text = literal::text(token.text).map_err(|reason| self.error(&reason))?;
                constant(Constant::Text(text.into()))
            }
            Kind::Variable if self.variables.iter().any(|known| **known == *token.text) => {
                Term::Variable(token.text.into(), Vec::new())
            }
            Kind::Variable => {
                let name = quote(token.text.as_bytes(), '"', false);
                return Err(self.error(&format!("undefined variable {name}")));
            }
            Kind::Identifier => match find_function::<D>(token.text) {
                Some(function) => Term::Function(function),
                None => {
                    let name = quote(token.text.as_bytes(), '"', false);
                    return Err(self.error(&format!("function {name} not defined")));
                }
            },
            Kind::OpenParen => {
                self.take();
                self.nest("parentheses")?;
                let pipe = self.pipe("parenthesized pipeline", Kind::CloseParen)?;
                self.nesting -= 1;
                return Ok(Some(Word { at: token.at, term: Term::Pipe(Box::new(pipe)) }));
            }
            _ => return Ok(None),
        };
        self.take();
        Ok(Some(Word { at: token.at, term }))
    }
}
