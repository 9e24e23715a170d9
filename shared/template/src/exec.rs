//! The executor: renders text, conditionals, loops and template calls. Submodules evaluate pipelines and
//! fields.

mod eval;
mod fields;
mod output;

use std::fmt::Display;
use std::io::Write as _;

use smallvec::{SmallVec, smallvec};
use tricord_model::text::quote;

use self::output::OutputBuffer;
use crate::ast::{ControlBlock, NodeList, OperandKind, ParsedTemplate, Pipeline, TemplateCall, TemplateNode};
use crate::budget::{STEP_COST, WorkBudget};
use crate::dialect::{Dialect, FunctionEnv};
use crate::error::TemplateError;
use crate::print;
use crate::set::TemplateSet;
use crate::text::{GoString, to_str_lossy};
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
    program: &'a ParsedTemplate<D>,
    context: D::Context<'a>,
    root: &Value<'a>,
    out: &mut String,
) -> Result<(), TemplateError> {
    execute_with(None, program, context, root, out)
}

/// Like [`execute`], but `program` can also call the templates of `set`.
///
/// # Errors
/// See [`execute`].
#[inline]
pub fn execute_with<'a, D: Dialect>(
    set: Option<&'a TemplateSet<D>>,
    program: &'a ParsedTemplate<D>,
    context: D::Context<'a>,
    root: &Value<'a>,
    out: &mut String,
) -> Result<(), TemplateError> {
    let Some(main) = program.templates.get(&program.name) else { return Ok(()) };
    let mut executor: TemplateExecutor<'a, '_, D> = TemplateExecutor {
        program,
        shared: set.map(|set| (set, program)),
        env: FunctionEnv { context, budget: WorkBudget::new(D::MAX_WORK_BYTES, D::LIMITS) },
        variables: smallvec![("$", root.clone())],
        template_name: &program.name,
        depth: 0,
        location: ErrorLocation::new(0, &""),
        out: OutputBuffer::new(out, D::LIMITS),
    };
    executor.render_list(root, main)?;
    executor.out.flush();
    Ok(())
}

/// How execution continues after a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ControlFlow {
    Next,
    Break,
    Continue,
}

/// The node that an error refers to, and its offset in the source.
#[derive(Clone, Copy)]
struct ErrorLocation<'a> {
    offset: usize,
    node: &'a dyn Display,
}

impl<'a> ErrorLocation<'a> {
    #[inline]
    fn new(offset: usize, node: &'a dyn Display) -> Self {
        Self { offset, node }
    }
}

/// The state of one execution.
struct TemplateExecutor<'a, 'o, D: Dialect> {
    /// The source that contains the running template.
    program: &'a ParsedTemplate<D>,
    /// The templates of other sources, and the source in which the execution started.
    shared: Option<(&'a TemplateSet<D>, &'a ParsedTemplate<D>)>,
    env: FunctionEnv<'a, D>,
    /// The variables in scope, innermost last. The first is `$`.
    variables: SmallVec<[(&'a str, Value<'a>); 4]>,
    /// The name of the running template, for errors.
    template_name: &'a str,
    depth: usize,
    /// The node that was evaluated last. Go reports most errors there.
    location: ErrorLocation<'a>,
    out: OutputBuffer<'o>,
}

impl<'a, D: Dialect> TemplateExecutor<'a, '_, D> {
    #[cold]
    fn error_at(&self, location: ErrorLocation<'_>, message: &str) -> TemplateError {
        let ErrorLocation { offset, node } = location;
        let preceding_text = &self.program.source[..offset];
        let line = 1 + preceding_text.matches('\n').count();
        let column = preceding_text.rfind('\n').map_or(offset, |newline| offset - newline - 1);
        let (name, template_name) = (&self.program.name, quote(self.template_name));
        TemplateError(format!(
            "template: {name}:{line}:{column}: executing {template_name} at <{node}>: {message}"
        ))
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
        TemplateError(format!(
            "template: {}: executing {:?}: {message}",
            self.program.name, self.template_name
        ))
    }

    fn spend(&self, cost: usize) -> RenderResult<()> {
        self.env.budget.spend(cost).map_err(|message| self.limit_error(&message))
    }

    fn enter_nested(&mut self) -> RenderResult<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.limit_error(&format!("exceeded maximum template depth ({MAX_DEPTH})")));
        }
        Ok(())
    }

    /// Sets an existing variable.
    fn assign(&mut self, name: &str, value: Value<'a>) -> RenderResult<()> {
        match self.variables.iter_mut().rev().find(|(variable_name, _)| *variable_name == name) {
            Some(variable) => {
                variable.1 = value;
                Ok(())
            }
            None => Err(self.error(&format!("undefined variable: {name}"))),
        }
    }

    fn render_list(&mut self, dot: &Value<'a>, nodes: &'a NodeList<D>) -> RenderResult<ControlFlow> {
        self.enter_nested()?;
        let mut flow = ControlFlow::Next;
        for node in nodes {
            flow = self.render_node(dot, node)?;
            if flow != ControlFlow::Next {
                break;
            }
        }
        self.depth -= 1;
        Ok(flow)
    }

    fn render_node(&mut self, dot: &Value<'a>, node: &'a TemplateNode<D>) -> RenderResult<ControlFlow> {
        match node {
            TemplateNode::Text(text) => self.write(text)?,
            TemplateNode::Action(pipe) => match (dot, single_field(pipe)) {
                (Value::Labels, Some(name)) => {
                    let label = D::label(&self.env, name);
                    self.write(label)?;
                }
                _ => {
                    let value = self.eval_pipeline(dot, pipe)?;
                    if pipe.variables.is_empty() {
                        self.print(&value).map_err(|message| self.limit_error(&message))?;
                    }
                }
            },
            TemplateNode::If(block) => return self.render_conditional(dot, block, false),
            TemplateNode::With(block) => return self.render_conditional(dot, block, true),
            TemplateNode::Range(block) => {
                let scope = self.variables.len();
                let flow = self.render_range(dot, block)?;
                self.variables.truncate(scope);
                return Ok(flow);
            }
            TemplateNode::TemplateCall(call) => self.render_template_call(dot, call)?,
            TemplateNode::Break => return Ok(ControlFlow::Break),
            TemplateNode::Continue => return Ok(ControlFlow::Continue),
        }
        Ok(ControlFlow::Next)
    }

    /// Renders `if`, or `with` if `sets_dot` is set.
    fn render_conditional(
        &mut self,
        dot: &Value<'a>,
        block: &'a ControlBlock<D>,
        sets_dot: bool,
    ) -> RenderResult<ControlFlow> {
        let (scope, depth) = (self.variables.len(), self.depth);
        let flow = 'arms: {
            for (index, (pipe, list)) in block.arms.iter().enumerate() {
                if D::NESTS_ELSE_IF && index > 0 {
                    self.enter_nested()?;
                }
                let value = self.eval_pipeline(dot, pipe)?;
                if value.is_true() {
                    break 'arms self.render_list(if sets_dot { &value } else { dot }, list)?;
                }
            }
            self.render_list(dot, &block.else_body)?
        };
        self.variables.truncate(scope);
        self.depth = depth;
        Ok(flow)
    }

    /// Renders a template call. The callee sees no variables except its own `$`.
    fn render_template_call(&mut self, dot: &Value<'a>, call: &'a TemplateCall<D>) -> RenderResult<()> {
        self.location = ErrorLocation::new(call.offset, call);
        self.spend(STEP_COST)?;
        let definition = match self.shared {
            Some((set, main)) => set.resolve(main, &call.name),
            None => self.program.templates.get(&call.name).map(|list| (self.program, list)),
        };
        let Some((program, list)) = definition else {
            let name = quote(&call.name);
            let node =
                if D::ERROR_STYLE.is_loki() { format!("{{{{template {name}}}}}") } else { call.to_string() };
            return Err(self
                .error_at(ErrorLocation::new(call.offset, &node), &format!("template {name} not defined")));
        };
        let value = match &call.argument {
            Some(pipe) => self.eval_pipeline(dot, pipe)?,
            None => Value::Missing,
        };
        let variables = std::mem::replace(&mut self.variables, smallvec![("$", value.clone())]);
        let caller = std::mem::replace(&mut self.template_name, &call.name);
        if std::ptr::eq(program, self.program) {
            self.render_list(&value, list)?;
        } else {
            // An error location is an offset in the running source, so the two change together.
            let source = (self.program, self.location);
            (self.program, self.location) = (program, ErrorLocation::new(0, &""));
            self.render_list(&value, list)?;
            (self.program, self.location) = source;
        }
        self.variables = variables;
        self.template_name = caller;
        Ok(())
    }

    fn render_range(&mut self, dot: &Value<'a>, block: &'a ControlBlock<D>) -> RenderResult<ControlFlow> {
        let Some((pipe, body)) = block.arms.first() else { return Ok(ControlFlow::Next) };
        let value = match self.eval_pipeline(dot, pipe)? {
            Value::DurationPointer(ns) => Value::duration(*ns),
            value => value,
        };
        let has_elements = match &value {
            Value::Missing | Value::Nil => false,
            Value::Int(count, kind) if pipe.variables.len() < 2 => self.render_iterations(
                pipe,
                body,
                (0..*count).map(|index| (Value::Missing, Value::Int(index, *kind))),
            )?,
            Value::List(list) => {
                // The body may sort the list, so each element is read just before its iteration.
                let elements = (0usize..).map_while(|index| {
                    let item = list.items.borrow().get(index).cloned()?;
                    Some((Value::from_usize(index), item))
                });
                self.render_iterations(pipe, body, elements)?
            }
            Value::Map(map) => {
                let entries = map.entries.iter();
                self.render_iterations(
                    pipe,
                    body,
                    entries.map(|(key, item)| (Value::Text(GoString::Owned(key.to_vec())), item.clone())),
                )?
            }
            Value::Labels => {
                let mut labels: Vec<(Value<'a>, Value<'a>)> = Vec::new();
                let env = &self.env;
                D::visit_labels(env, &mut |name, _| {
                    let key = Value::Text(GoString::Owned(name.as_bytes().to_vec()));
                    labels.push((key, Value::text(D::label(env, name))));
                });
                self.render_iterations(pipe, body, labels.into_iter())?
            }
            other => return Err(self.range_error(pipe, other)),
        };
        if has_elements {
            return Ok(ControlFlow::Next);
        }
        Ok(match self.render_list(dot, &block.else_body)? {
            ControlFlow::Break if !D::ELSE_BREAKS_OUTER_LOOP => ControlFlow::Next,
            flow => flow,
        })
    }

    fn range_error(&self, pipe: &Pipeline<D>, value: &Value<'_>) -> TemplateError {
        let mut out = self.env.builder();
        // A value that exceeds the length limit is truncated.
        let _ = print::write_action_value(&mut out, value);
        let formatted = to_str_lossy(&out.into_bytes()).into_owned();
        let message = match value {
            Value::Int(..) => format!("can't use {formatted} to iterate over more than one variable"),
            _ => format!("range can't iterate over {formatted}"),
        };
        if D::ERROR_STYLE.is_loki() {
            self.error_at(ErrorLocation::new(pipe.commands[0].offset, pipe), &message)
        } else {
            self.error(&message)
        }
    }

    /// Renders `body` for each key and element, and returns whether there were any.
    fn render_iterations<'v: 'a>(
        &mut self,
        pipe: &'a Pipeline<D>,
        body: &'a NodeList<D>,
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
                if pipe.is_assignment {
                    self.assign(name, value)?;
                } else {
                    self.variables[scope - pipe.variables.len() + index].1 = value;
                }
            }
            let flow = self.render_list(&item, body)?;
            self.variables.truncate(scope);
            if flow == ControlFlow::Break {
                break;
            }
        }
        Ok(has_elements)
    }

    fn write(&mut self, text: &str) -> RenderResult<()> {
        let result = self.out.push(text);
        result.map_err(|message| self.limit_error(&message))
    }

    /// Writes the value of an action. Strings and integers are written without allocating.
    fn print(&mut self, value: &Value<'_>) -> Result<(), String> {
        if let Some(text) = D::format_action(&self.env, value, self.out.written()) {
            return self.out.push(&text?);
        }
        match value {
            Value::Missing | Value::Nil => self.out.push("<no value>"),
            Value::Text(text) => self.out.push_bytes(text),
            Value::Int(value, IntKind::Int | IntKind::Int64) => {
                let mut digits = [0; 20];
                let mut unused = &mut digits[..];
                let _ = write!(unused, "{value}");
                let length = 20 - unused.len();
                self.out.push_bytes(&digits[..length])
            }
            Value::Labels => {
                let labels = self.env.label_map();
                self.print(&labels)
            }
            other => {
                let mut builder = self.env.builder();
                print::write_action_value(&mut builder, other)?;
                let bytes = builder.into_bytes();
                self.env.budget.spend(bytes.len())?;
                self.out.push_bytes(&bytes)
            }
        }
    }
}

/// Returns the field name if the pipeline is just `.name`, the most common action.
fn single_field<D: Dialect>(pipe: &Pipeline<D>) -> Option<&str> {
    let ([command], []) = (&pipe.commands[..], &pipe.variables[..]) else { return None };
    let [operand] = &command.operands[..] else { return None };
    match &operand.kind {
        OperandKind::Field(names) if names.len() == 1 => Some(&names[0]),
        _ => None,
    }
}
