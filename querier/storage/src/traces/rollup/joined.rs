//! Merges roll-ups and reduces their resolution.

use std::borrow::Cow;
use std::collections::HashMap;

use foldhash::quality::RandomState;

use super::{Alike, Group, Rollup};

impl Rollup {
    /// Sums roll-ups into cells of `cell_s` seconds, with or without span names. If `service` is set, keeps
    /// only that service. No input may have cells longer than `cell_s`.
    pub(crate) fn joined<'r>(
        all: impl IntoIterator<Item = &'r Self>,
        (cell_s, has_names): (u64, bool),
        service: Option<&str>,
    ) -> Self {
        let mut places: HashMap<(Alike<'r>, u8), usize, RandomState> = HashMap::default();
        let mut groups: Vec<Group> = Vec::new();
        let asked = |group: &&'r Group| service.is_none_or(|service| service == group.of.service);
        for group in all.into_iter().flat_map(|one| &one.groups).filter(asked) {
            let name = if has_names { &*group.of.name } else { "" };
            let of = Alike {
                service: Cow::Borrowed(&*group.of.service),
                name: Cow::Borrowed(name),
                kind: group.of.kind,
                status: group.of.status,
                is_root: group.of.is_root,
            };
            let place = *places.entry((of, group.power)).or_insert_with_key(|(of, power)| {
                groups.push(Group { of: of.clone().into_owned(), power: *power, cells: Vec::new() });
                groups.len() - 1
            });
            let cells = &mut groups[place].cells;
            for (end_s, spans) in &group.cells {
                let end_s = end_s.div_ceil(cell_s).saturating_mul(cell_s);
                match cells.last_mut() {
                    Some(last) if last.0 == end_s => last.1 = last.1.saturating_add(*spans),
                    _ => cells.push((end_s, *spans)),
                }
            }
        }
        for Group { cells, .. } in &mut groups {
            if !cells.is_sorted_by(|a, b| a.0 < b.0) {
                cells.sort_unstable_by_key(|(end_s, _)| *end_s);
                cells.dedup_by(|later, sum| {
                    let is_same = later.0 == sum.0;
                    if is_same {
                        sum.1 = sum.1.saturating_add(later.1);
                    }
                    is_same
                });
            }
        }
        Self { cell_s, has_names, groups }
    }
}
