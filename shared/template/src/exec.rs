//! The executor: renders text, conditionals, loops and template calls. Submodules evaluate pipelines and
//! fields.

mod eval;
mod fields;
mod output;

use std::fmt::Display;
use std::io::Write as _;

use smallvec::{SmallVec, smallvec};

use self::output::Output;
use crate::ast::{Branch, Call, List, Node, Pipe, Program, Term};
use crate::budget::{Budget, STEP_COST};
use crate::dialect::{Dialect, Env};
use crate::error::TemplateError;
use crate::escape::quote;
use crate::print;
use crate::text::{Text, characters};
use crate::value::{IntKind, Value};

/// The maximum nesting of blocks, parentheses and template calls during execution.
const MAX_DEPTH: usize = 150;

type RenderResult<T> = Result<T, TemplateError>;

/// Renders `program` with `root` as `.` and `$`, and appends the result to `out`.
///
/// # Errors
/// [`TemplateError`] if a function fails, a value has the wrong type or a limit is exceeded. The caller must
/// then discard the appended text.
pub fn execute<'a, D: Dialect>(
    program: &'a Program<D>,
    context: D::Context<'a>,
    root: &Value<'a>,
    out: &mut String,
) -> Result<(), TemplateError> {
    let Some(main) = program.templates.get(&program.name) else { return Ok(()) };
    let mut executor: Executor<'a, '_, D> = Executor {
        program,
        env: Env { context, budget: Budget::new(D::LIMITS) },
        variables: smallvec![("$", root.clone())],
        current: &program.name,
        depth: 0,
        location: ErrorLocation::new(0, &""),
        out: Output::new(out, D::LIMITS),
    };
    executor.list(root, main)?;
    executor.out.flush();
    Ok(())
}

/// How execution continues after a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

/// The node that an error refers to, and its offset in the source.
#[derive(Clone, Copy)]
struct ErrorLocation<'a> {
    at: usize,
    node: &'a dyn Display,
}

impl<'a> ErrorLocation<'a> {
    #[inline]
    fn new(at: usize, node: &'a dyn Display) -> Self {
        Self { at, node }
    }
}

/// The state of one execution.
struct Executor<'a, 'o, D: Dialect> {
    program: &'a Program<D>,
    env: Env<'a, D>,
    /// The variables in scope, innermost last. The first is `$`.
    variables: SmallVec<[(&'a str, Value<'a>); 4]>,
    /// The name of the running template, for errors.
    current: &'a str,
    depth: usize,
    /// The node that was evaluated last. Go reports most errors there.
    location: ErrorLocation<'a>,
    out: Output<'o>,
}

impl<'a, D: Dialect> Executor<'a, '_, D> {
    #[cold]
    fn error_at(&self, location: ErrorLocation<'_>, message: &str) -> TemplateError {
        let ErrorLocation { at, node } = location;
        let before = &self.program.text[..at];
        let line = 1 + before.matches('\n').count();
        let column = before.rfind('\n').map_or(at, |newline| at - newline - 1);
        let (name, current) = (&self.program.name, quote(self.current.as_bytes(), '"', false));
        TemplateError(format!("template: {name}:{line}:{column}: executing {current} at <{node}>: {message}"))
    }

    /// Returns an error at the node that was evaluated last.
    #[cold]
    fn error(&self, message: &str) -> TemplateError {
        self.error_at(self.location, message)
    }

    #[cold]
    fn limit_error(&self, message: &str) -> TemplateError {
        if !D::ERROR_STYLE.is_loki() {
            return self.error(message);
        }
        TemplateError(format!("template: {}: executing {:?}: {message}", self.program.name, self.current))
    }

    fn spend(&self, cost: usize) -> RenderResult<()> {
        self.env.budget.spend(cost).map_err(|message| self.limit_error(&message))
    }

    fn nest(&mut self) -> RenderResult<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.limit_error(&format!("exceeded maximum template depth ({MAX_DEPTH})")));
        }
        Ok(())
    }

    /// Sets an existing variable.
    fn assign(&mut self, name: &str, value: Value<'a>) -> RenderResult<()> {
        match self.variables.iter_mut().rev().find(|(known, _)| *known == name) {
            Some(variable) => {
                variable.1 = value;
                Ok(())
            }
            None => Err(self.error(&format!("undefined variable: {name}"))),
        }
    }

    fn list(&mut self, dot: &Value<'a>, nodes: &'a List<D>) -> RenderResult<Flow> {
        self.nest()?;
        let mut flow = Flow::Next;
        for node in nodes {
            flow = self.node(dot, node)?;
            if flow != Flow::Next {
                break;
            }
        }
        self.depth -= 1;
        Ok(flow)
    }

    fn node(&mut self, dot: &Value<'a>, node: &'a Node<D>) -> RenderResult<Flow> {
        match node {
            Node::Text(text) => self.write(text)?,
            Node::Action(pipe) => match (dot, single_field(pipe)) {
                (Value::Labels, Some(name)) => {
                    let label = D::label(&self.env, name);
                    self.write(label)?;
                }
                _ => {
                    let value = self.pipe(dot, pipe)?;
                    if pipe.variables.is_empty() {
                        self.print(&value).map_err(|message| self.limit_error(&message))?;
                    }
                }
            },
            Node::If(branch) => return self.branch(dot, branch, false),
            Node::With(branch) => return self.branch(dot, branch, true),
            Node::Range(branch) => {
                let scope = self.variables.len();
                let flow = self.range(dot, branch)?;
                self.variables.truncate(scope);
                return Ok(flow);
            }
            Node::Call(call) => self.template(dot, call)?,
            Node::Break => return Ok(Flow::Break),
            Node::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    /// Renders `if`, or `with` if `sets_dot` is set.
    fn branch(&mut self, dot: &Value<'a>, branch: &'a Branch<D>, sets_dot: bool) -> RenderResult<Flow> {
        let (scope, depth) = (self.variables.len(), self.depth);
        let flow = 'arms: {
            for (index, (pipe, list)) in branch.arms.iter().enumerate() {
                if D::NESTS_ELSE_IF && index > 0 {
                    self.nest()?;
                }
                let value = self.pipe(dot, pipe)?;
                if value.is_true() {
                    break 'arms self.list(if sets_dot { &value } else { dot }, list)?;
                }
            }
            self.list(dot, &branch.otherwise)?
        };
        self.variables.truncate(scope);
        self.depth = depth;
        Ok(flow)
    }

    /// Renders a template call. The callee sees no variables except its own `$`.
    fn template(&mut self, dot: &Value<'a>, call: &'a Call<D>) -> RenderResult<()> {
        self.location = ErrorLocation::new(call.at, call);
        self.spend(STEP_COST)?;
        let program = self.program;
        let Some((name, list)) = program.templates.get_key_value(&call.name) else {
            let name = quote(call.name.as_bytes(), '"', false);
            let node =
                if D::ERROR_STYLE.is_loki() { format!("{{{{template {name}}}}}") } else { call.to_string() };
            return Err(
                self.error_at(ErrorLocation::new(call.at, &node), &format!("template {name} not defined"))
            );
        };
        let value = match &call.with {
            Some(pipe) => self.pipe(dot, pipe)?,
            None => Value::Missing,
        };
        let variables = std::mem::replace(&mut self.variables, smallvec![("$", value.clone())]);
        let caller = std::mem::replace(&mut self.current, name);
        self.list(&value, list)?;
        self.variables = variables;
        self.current = caller;
        Ok(())
    }

    fn range(&mut self, dot: &Value<'a>, branch: &'a Branch<D>) -> RenderResult<Flow> {
        let Some((pipe, body)) = branch.arms.first() else { return Ok(Flow::Next) };
        let value = match self.pipe(dot, pipe)? {
            Value::DurationPointer(ns) => Value::duration(*ns),
            value => value,
        };
        let has_elements = match &value {
            Value::Missing | Value::Nil => false,
            Value::Int(count, kind) if pipe.variables.len() < 2 => {
                self.iterate(pipe, body, (0..*count).map(|index| (Value::Missing, Value::Int(index, *kind))))?
            }
            Value::List(list) => {
                // The body may sort the list, so each element is read just before its iteration.
                let elements = (0usize..).map_while(|index| {
                    let item = list.items.borrow().get(index).cloned()?;
                    Some((Value::size(index), item))
                });
                self.iterate(pipe, body, elements)?
            }
            Value::Map(map) => {
                let entries = map.entries.iter();
                self.iterate(
                    pipe,
                    body,
                    entries.map(|(key, item)| (Value::Text(Text::Owned(key.to_vec())), item.clone())),
                )?
            }
            Value::Labels => {
                let mut labels: Vec<(Value<'a>, Value<'a>)> = Vec::new();
                let env = &self.env;
                D::visit_labels(env, &mut |name, _| {
                    let key = Value::Text(Text::Owned(name.as_bytes().to_vec()));
                    labels.push((key, Value::text(D::label(env, name))));
                });
                self.iterate(pipe, body, labels.into_iter())?
            }
            other => return Err(self.range_error(pipe, other)),
        };
        if has_elements {
            return Ok(Flow::Next);
        }
        Ok(match self.list(dot, &branch.otherwise)? {
            Flow::Break if !D::ELSE_BREAKS_OUTER_LOOP => Flow::Next,
            flow => flow,
        })
    }

    fn range_error(&self, pipe: &Pipe<D>, value: &Value<'_>) -> TemplateError {
        let mut out = self.env.builder();
        // A value that exceeds the length limit is truncated.
        let _ = print::written(&mut out, value);
        let shown = characters(&out.into_bytes()).into_owned();
        let message = match value {
            Value::Int(..) => format!("can't use {shown} to iterate over more than one variable"),
            _ => format!("range can't iterate over {shown}"),
        };
        if D::ERROR_STYLE.is_loki() {
            self.error_at(ErrorLocation::new(pipe.commands[0].at, pipe), &message)
        } else {
            self.error(&message)
        }
    }

    /// Renders `body` for each key and element, and returns whether there were any.
    fn iterate<'v: 'a>(
        &mut self,
        pipe: &'a Pipe<D>,
        body: &'a List<D>,
        elements: impl Iterator<Item = (Value<'v>, Value<'v>)>,
    ) -> RenderResult<bool> {
        let scope = self.variables.len();
        let mut has_elements = false;
        for (key, item) in elements {
            has_elements = true;
            self.spend(STEP_COST)?;
            // The last variable receives the element. Declared loop variables are the innermost in scope.
            let values = [key, if pipe.variables.is_empty() { Value::Missing } else { item.clone() }];
            for (index, (name, value)) in
                pipe.variables.iter().zip(values.into_iter().skip(2 - pipe.variables.len())).enumerate()
            {
                if pipe.assigns {
                    self.assign(name, value)?;
                } else {
                    self.variables[scope - pipe.variables.len() + index].1 = value;
                }
            }
            let flow = self.list(&item, body)?;
            self.variables.truncate(scope);
            if flow == Flow::Break {
                break;
            }
        }
        Ok(has_elements)
    }

    fn write(&mut self, text: &str) -> RenderResult<()> {
        let written = self.out.push(text);
        written.map_err(|message| self.limit_error(&message))
    }

    /// Writes the value of an action. Strings and integers are written without allocating.
    fn print(&mut self, value: &Value<'_>) -> Result<(), String> {
        match value {
            Value::Missing | Value::Nil => self.out.push("<no value>"),
            Value::Text(text) => self.out.bytes(text),
            Value::Int(value, IntKind::Int | IntKind::Int64) => {
                let mut digits = [0; 20];
                let mut unused = &mut digits[..];
                let _ = write!(unused, "{value}");
                let length = 20 - unused.len();
                self.out.bytes(&digits[..length])
            }
            Value::Labels => {
                let labels = self.env.label_map();
                self.print(&labels)
            }
            other => {
                let mut builder = self.env.builder();
                print::written(&mut builder, other)?;
                let bytes = builder.into_bytes();
                self.env.budget.spend(bytes.len())?;
                self.out.bytes(&bytes)
            }
        }
    }
}

/// Returns the field name if the pipeline is just `.name`, the most common action.
fn single_field<D: Dialect>(pipe: &Pipe<D>) -> Option<&str> {
    let ([command], []) = (&pipe.commands[..], &pipe.variables[..]) else { return None };
    let [word] = &command.words[..] else { return None };
    match &word.term {
        Term::Field(names) if names.len() == 1 => Some(&names[0]),
        _ => None,
    }
}
