//! Expands the nodes of a template: texts, conditions, loops, templates within templates.

use std::fmt::Display;
use std::rc::Rc;

use crate::ast::{Branch, Call, List, Node};
use crate::budget::{Budget, Builder, STEP};
use crate::functions::Env;
use crate::value::{Datum, Root, characters};
use crate::{Data, Source, TemplateError, print};

/// How deep blocks, parentheses and calls of templates may be while they run.
const MAX_DEPTH: usize = 150;

pub(crate) type Done<T> = Result<T, TemplateError>;

/// How a list of nodes ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

/// A part of the template that errors point at.
#[derive(Clone, Copy)]
pub(crate) struct Place<'t> {
    at: usize,
    part: &'t dyn Display,
}

impl<'t> Place<'t> {
    pub(crate) fn new(at: usize, part: &'t dyn Display) -> Self {
        Self { at, part }
    }
}

pub(crate) struct Run<'t> {
    source: &'t Source,
    pub(crate) env: Env<'t>,
    /// The innermost last; the first is `$`.
    pub(crate) variables: Vec<(&'t str, Datum)>,
    /// The name of the template that runs, for errors.
    current: &'t str,
    pub(crate) depth: usize,
    /// What was evaluated last: what Go blames for a value that does not fit.
    pub(crate) place: Place<'t>,
    out: Builder,
}

impl<'t> Run<'t> {
    pub(crate) fn new(source: &'t Source, data: &'t Data<'t>) -> Self {
        Self {
            source,
            env: Env { data, patterns: &source.patterns, budget: Budget::new() },
            variables: Vec::new(),
            current: &source.name,
            depth: 0,
            place: Place::new(0, &""),
            out: Builder::default(),
        }
    }

    pub(crate) fn run(mut self) -> Done<String> {
        let Some(main) = self.source.templates.get(&self.source.name) else { return Ok(String::new()) };
        let data = self.env.data;
        let root = Datum::Root(Rc::new(Root {
            labels: Rc::new(data.labels.clone()),
            external_labels: Rc::new(data.external_labels.clone()),
            external_url: data.external_url.as_bytes().into(),
            value: data.value.clone().into(),
        }));
        self.variables.push(("$", root.clone()));
        self.list(&root, main)?;
        Ok(match String::from_utf8(self.out.0) {
            Ok(text) => text,
            Err(error) => characters(error.as_bytes()).into_owned(),
        })
    }

    /// An error at the present place.
    pub(crate) fn fail(&self, message: &str) -> TemplateError {
        let Place { at, part } = self.place;
        let before = &self.source.text[..at];
        let line = 1 + before.matches('\n').count();
        let column = before.rfind('\n').map_or(at, |newline| at - newline - 1);
        let name = &self.source.name;
        let current = crate::escape::quote(self.current.as_bytes(), '"', false);
        TemplateError(format!("template: {name}:{line}:{column}: executing {current} at <{part}>: {message}"))
    }

    pub(crate) fn spend(&self, cost: usize) -> Done<()> {
        self.env.budget.spend(cost).map_err(|message| self.fail(&message))
    }

    pub(crate) fn deeper(&mut self) -> Done<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.fail(&format!("exceeded maximum template depth ({MAX_DEPTH})")));
        }
        Ok(())
    }

    pub(crate) fn variable(&self, name: &str) -> Done<Datum> {
        let found = self.variables.iter().rev().find(|(known, _)| *known == name);
        found.map(|(_, value)| value.clone()).ok_or_else(|| self.fail(&format!("undefined variable: {name}")))
    }

    /// Sets a variable that must exist.
    pub(crate) fn assign(&mut self, name: &str, value: Datum) -> Done<()> {
        match self.variables.iter_mut().rev().find(|(known, _)| *known == name) {
            Some(variable) => {
                variable.1 = value;
                Ok(())
            }
            None => Err(self.fail(&format!("undefined variable: {name}"))),
        }
    }

    fn list(&mut self, dot: &Datum, nodes: &'t List) -> Done<Flow> {
        self.deeper()?;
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

    fn node(&mut self, dot: &Datum, node: &'t Node) -> Done<Flow> {
        match node {
            Node::Text(text) => self.out.push(text.as_bytes()).map_err(|message| self.fail(&message))?,
            Node::Action(pipe) => {
                let value = self.pipe(dot, pipe)?;
                if pipe.variables.is_empty() {
                    print::written(&mut self.out, &value).map_err(|message| self.fail(&message))?;
                }
            }
            Node::If(branch) => return self.branch(dot, branch, false),
            Node::With(branch) => return self.branch(dot, branch, true),
            Node::Range(branch) => {
                let seen = self.variables.len();
                let flow = self.range(dot, branch)?;
                self.variables.truncate(seen);
                return Ok(flow);
            }
            Node::Call(call) => self.template(dot, call)?,
            Node::Break => return Ok(Flow::Break),
            Node::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    /// `if`, or `with`, which changes the dot.
    fn branch(&mut self, dot: &Datum, branch: &'t Branch, sets_dot: bool) -> Done<Flow> {
        let seen = self.variables.len();
        let mut chosen = None;
        for (pipe, list) in &branch.arms {
            let value = self.pipe(dot, pipe)?;
            if value.is_true() {
                chosen = Some((value, list));
                break;
            }
        }
        let flow = match &chosen {
            Some((value, list)) => self.list(if sets_dot { value } else { dot }, list),
            None => self.list(dot, &branch.otherwise),
        }?;
        self.variables.truncate(seen);
        Ok(flow)
    }

    /// A template sees no variables but its own `$`.
    fn template(&mut self, dot: &Datum, call: &'t Call) -> Done<()> {
        self.place = Place::new(call.at, call);
        let Some((name, list)) = self.source.templates.get_key_value(&call.name) else {
            let name = crate::escape::quote(call.name.as_bytes(), '"', false);
            return Err(self.fail(&format!("template {name} not defined")));
        };
        let value = match &call.with {
            Some(pipe) => self.pipe(dot, pipe)?,
            None => Datum::Missing,
        };
        let variables = std::mem::replace(&mut self.variables, vec![("$", value.clone())]);
        let current = std::mem::replace(&mut self.current, name);
        self.list(&value, list)?;
        self.variables = variables;
        self.current = current;
        Ok(())
    }

    fn range(&mut self, dot: &Datum, branch: &'t Branch) -> Done<Flow> {
        let Some((pipe, _)) = branch.arms.first() else { return Ok(Flow::Next) };
        let value = self.pipe(dot, pipe)?;
        let value = value.pointed().unwrap_or(value);
        let mut rounds = 0;
        // The list may be sorted meanwhile, so each item is read when its turn has come.
        while let Some((index, item)) = self.item(&value, rounds, pipe.variables.len())? {
            rounds += 1;
            if self.round(branch, index, item)? == Flow::Break {
                break;
            }
        }
        if rounds > 0 {
            return Ok(Flow::Next);
        }
        // In Go a `break` there ends this loop, not the one around it.
        Ok(match self.list(dot, &branch.otherwise)? {
            Flow::Break => Flow::Next,
            flow => flow,
        })
    }

    /// What a loop sees in a round: an index or a name, and the item there.
    fn item(&self, value: &Datum, round: usize, variables: usize) -> Done<Option<(Datum, Datum)>> {
        let index = Datum::size(round);
        Ok(match value {
            Datum::Missing | Datum::Nil => None,
            Datum::Whole(..) if variables > 1 => {
                let shown = self.shown(value);
                return Err(self.fail(&format!("can't use {shown} to iterate over more than one variable")));
            }
            Datum::Whole(count, whole) => {
                let next = i64::try_from(round).ok().filter(|round| round < count);
                next.map(|round| (index, Datum::Whole(round, *whole)))
            }
            Datum::Samples(samples) => {
                samples.borrow().get(round).map(|row| (index, Datum::Row(Rc::clone(row))))
            }
            Datum::Floats(floats) => floats.get(round).map(|&float| (index, Datum::Float(float))),
            Datum::Labels(map) => {
                map.iter().nth(round).map(|(name, label)| (Datum::text(name), Datum::text(label)))
            }
            Datum::Arguments(arguments) => {
                arguments.values.iter().nth(round).map(|(name, value)| (Datum::text(name), value.clone()))
            }
            other => return Err(self.fail(&format!("range can't iterate over {}", self.shown(other)))),
        })
    }

    fn shown(&self, value: &Datum) -> String {
        let mut out = Builder::default();
        // What is too long for a message is left out.
        let _ = print::written(&mut out, value);
        characters(&out.0).into_owned()
    }

    /// One round of a loop, whose variables are the last at its beginning.
    fn round(&mut self, branch: &'t Branch, index: Datum, item: Datum) -> Done<Flow> {
        self.spend(STEP)?;
        let Some((pipe, list)) = branch.arms.first() else { return Ok(Flow::Next) };
        let seen = self.variables.len();
        let values = match pipe.variables.len() {
            0 => vec![],
            1 => vec![item.clone()],
            _ => vec![index, item.clone()],
        };
        let first = seen - if pipe.assigns { 0 } else { values.len() };
        for (position, (name, value)) in pipe.variables.iter().zip(values).enumerate() {
            if pipe.assigns {
                self.assign(name, value)?;
            } else {
                self.variables[first + position].1 = value;
            }
        }
        let flow = self.list(&item, list)?;
        self.variables.truncate(seen);
        Ok(flow)
    }
}
