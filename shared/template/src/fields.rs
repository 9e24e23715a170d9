//! Fields, entries of maps and methods: `.a.b`, with arguments behind the last.

use crate::eval::Given;
use crate::run::{Done, Place, Run};
use crate::value::{Datum, LabelMap};
use crate::{histogram, methods};

impl<'t> Run<'t> {
    /// Follows names from a value. What is given goes to the last of them, if that is a method.
    pub(crate) fn follow(
        &mut self,
        dot: &Datum,
        mut value: Datum,
        names: &'t [Box<str>],
        place: Place<'t>,
        mut given: Given<'t>,
    ) -> Done<Datum> {
        // Go names the type of the field that a value was read from, not the value's own.
        let mut is_boxed = false;
        for (index, name) in names.iter().enumerate() {
            let is_last = index + 1 == names.len();
            let given = if is_last { std::mem::take(&mut given) } else { Given::default() };
            (value, is_boxed) = self.field(dot, value, is_boxed, name, place, given)?;
        }
        Ok(value)
    }

    /// A field, and whether its type is an interface.
    fn field(
        &mut self,
        dot: &Datum,
        value: Datum,
        is_boxed: bool,
        name: &str,
        place: Place<'t>,
        given: Given<'t>,
    ) -> Done<(Datum, bool)> {
        match value {
            Datum::Missing => return Ok((Datum::Missing, false)),
            Datum::Nil => return Err(self.fail(&format!("nil pointer evaluating interface {{}}.{name}"))),
            _ => {}
        }
        if let Some(method) = methods::find(&value, name) {
            return Ok((self.call(dot, method, Some(value), place, given)?, false));
        }
        let (found, is_entry) = match &value {
            Datum::Labels(map) => (Some((label(map, name), false)), true),
            Datum::Arguments(arguments) => {
                (Some((arguments.values.get(name).cloned().unwrap_or(Datum::Nil), true)), true)
            }
            other => (struct_field(other, name), false),
        };
        let message = match found {
            Some(found) if given.is_empty() => return Ok(found),
            Some(_) if is_entry => format!("{name} is not a method but has arguments"),
            Some(_) => format!("{name} has arguments but cannot be invoked as function"),
            None => {
                let type_name = if is_boxed { "interface {}" } else { value.type_name() };
                format!("can't evaluate field {name} in type {type_name}")
            }
        };
        Err(self.fail(&message))
    }
}

fn label(map: &LabelMap, name: &str) -> Datum {
    Datum::text(map.get(name).map_or("", String::as_str))
}

fn struct_field(value: &Datum, name: &str) -> Option<(Datum, bool)> {
    let field = match (value, name) {
        (Datum::Root(root), "Labels") => Datum::Labels(root.labels.clone()),
        (Datum::Root(root), "ExternalLabels") => Datum::Labels(root.external_labels.clone()),
        (Datum::Root(root), "ExternalURL") => Datum::Text(root.external_url.clone()),
        (Datum::Root(root), "Value") => return Some((root.value.clone(), true)),
        (Datum::Row(row), "Labels") => Datum::Labels(row.labels.clone()),
        (Datum::Row(row), "Value") => return Some((row.value.clone(), true)),
        (Datum::Histogram(histogram), _) => histogram::field(histogram, name)?,
        _ => return None,
    };
    Some((field, false))
}
