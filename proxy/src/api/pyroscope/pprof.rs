//! Exports a merged profile in the pprof format.

use foldhash::HashMap;
use tricord_engine::Error;
use tricord_profile::Frame;

use super::graph::{GraphNode, MAIN, NodeKind, OTHER_NAME, build_graph, clamp_value};
use super::pprof_messages::{
    PprofFunction, PprofLine, PprofLocation, PprofMapping, PprofProfile, PprofSample, ValueType,
};
use super::sides::MergedSides;

/// The only mapping. It declares that it has functions, so that pprof does not look for a binary.
const MAPPING_ID: i64 = 1;
/// Estimated memory usage of a sample or a location without its lists, including its encoding.
const MESSAGE_BYTES: usize = 128;

/// Builds the tables of a profile without duplicates.
#[derive(Default)]
struct PprofBuilder<'a> {
    profile: PprofProfile,
    strings: HashMap<&'a str, i64>,
    functions: HashMap<(&'a str, &'a str), i64>,
    /// Location IDs by the location that the frame is inlined into, if any, and the frame.
    locations: HashMap<(Option<i64>, Frame<'a>), i64>,
}

impl<'a> PprofBuilder<'a> {
    fn intern_string(&mut self, text: &'a str) -> i64 {
        let table = &mut self.profile.string_table;
        *self.strings.entry(text).or_insert_with(|| {
            table.push(text.to_owned());
            table.len() as i64 - 1
        })
    }

    fn value_type(&mut self, name: &'a str, unit: &'a str) -> ValueType {
        ValueType { name: self.intern_string(name), unit: self.intern_string(unit) }
    }

    fn intern_function(&mut self, frame: Frame<'a>) -> i64 {
        let (name, filename) = (self.intern_string(frame.function), self.intern_string(frame.file));
        let table = &mut self.profile.function;
        *self.functions.entry((frame.function, frame.file)).or_insert_with(|| {
            let id = table.len() as i64 + 1;
            table.push(PprofFunction { id, name, filename });
            id
        })
    }

    /// Returns the ID of the location with `frame` and the lines of the location `outer`, and the number of
    /// bytes that were added.
    fn intern_location(&mut self, outer: Option<i64>, frame: Frame<'a>) -> (i64, usize) {
        if let Some(id) = self.locations.get(&(outer, frame)) {
            return (*id, 0);
        }
        let mut line =
            vec![PprofLine { function_id: self.intern_function(frame), line: i64::from(frame.line) }];
        if let Some(outer) = outer {
            line.extend_from_slice(&self.profile.location[outer as usize - 1].line);
        }
        let (id, bytes) = (self.profile.location.len() as i64 + 1, estimate_bytes(&line));
        self.profile.location.push(PprofLocation { id, mapping_id: MAPPING_ID, line });
        self.locations.insert((outer, frame), id);
        (id, bytes)
    }
}

/// Estimates the memory usage of a message with this list, and of its encoding.
fn estimate_bytes<T>(list: &[T]) -> usize {
    MESSAGE_BYTES + 2 * size_of_val(list)
}

/// Converts the main side to pprof, pruned to `max_nodes` unless that is 0. Each sample repeats its whole
/// stack, so the result can be much larger than the tree. `reserve` receives the size of each addition.
pub(super) fn build_pprof(
    sides: &MergedSides,
    max_nodes: usize,
    mut reserve: impl FnMut(usize) -> Result<(), Error>,
) -> Result<PprofProfile, Error> {
    let max_nodes = if max_nodes == 0 { usize::MAX } else { max_nodes };
    reserve(sides.main.tree.nodes().len().min(max_nodes) * size_of::<GraphNode<'_>>())?;
    let (mut builder, profile_type) = (PprofBuilder::default(), &sides.profile_type);
    builder.intern_string("");
    let sample_type = builder.value_type(profile_type.sample_type(), profile_type.unit());
    let period_type = builder.value_type(profile_type.period_type(), profile_type.period_unit());
    // For each node, its location and the node whose location comes next in its stack. The root has neither.
    let mut links: Vec<Option<(i64, usize)>> = Vec::new();
    for (index, node) in build_graph(sides.trees(), max_nodes).into_iter().enumerate() {
        let frame = match node.kind {
            NodeKind::Root => None,
            NodeKind::Call(frame) => Some(frame),
            NodeKind::Other => Some(Frame { function: OTHER_NAME, ..Frame::default() }),
        };
        let mut link = None;
        if let Some(frame) = frame {
            let outer = links[node.parent].filter(|_| frame.is_inlined);
            let (location, bytes) = builder.intern_location(outer.map(|(location, _)| location), frame);
            reserve(bytes)?;
            link = Some((location, outer.map_or(node.parent, |(_, caller)| caller)));
        }
        links.push(link);
        if node.self_values[MAIN] > 0 {
            let stack = std::iter::successors(links[index], |(_, caller)| links[*caller]);
            let location_id: Vec<i64> = stack.map(|(location, _)| location).collect();
            reserve(estimate_bytes(&location_id))?;
            builder
                .profile
                .sample
                .push(PprofSample { location_id, value: vec![clamp_value(node.self_values[MAIN])] });
        }
    }
    let (start_ns, end_ns) = sides.main.range_ns.unwrap_or_default();
    Ok(PprofProfile {
        sample_type: vec![sample_type],
        mapping: vec![PprofMapping { id: MAPPING_ID, has_functions: true }],
        time_nanos: start_ns,
        duration_nanos: end_ns.saturating_sub(start_ns),
        period_type: Some(period_type),
        ..builder.profile
    })
}
