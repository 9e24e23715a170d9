//! Finds the parents of the span events in one message from their sequence numbers and depths.
//!
//! Events are numbered when they start, but sent when they end, so a parent can be in a later message than its
//! children. Trace lookups repair those links.

/// The parent of a span event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventParent {
    /// The server span, or the span that started an asynchronous chunk.
    Root,
    /// The event at this index.
    Event(usize),
    /// The parent may be in another message.
    Unknown,
}

/// Returns the parent of each `(sequence, depth)`. The events must be sorted by sequence.
pub(super) fn find_parents(events: impl Iterator<Item = (i32, i32)>) -> Vec<EventParent> {
    let mut parents = Vec::new();
    let mut ancestors = Vec::<(usize, i32)>::new();
    let mut next_sequence = 0;
    for (index, (sequence, depth)) in events.enumerate() {
        // Any of the missing events can be the parent of the events after them.
        if sequence != next_sequence {
            ancestors.clear();
        }
        next_sequence = sequence.wrapping_add(1);

        ancestors.truncate(ancestors.partition_point(|(_, ancestor_depth)| *ancestor_depth < depth));
        parents.push(match ancestors.last() {
            Some((parent, _)) => EventParent::Event(*parent),
            None if depth == 1 => EventParent::Root,
            None => EventParent::Unknown,
        });
        ancestors.push((index, depth));
    }

    parents
}

#[cfg(test)]
mod tests {
    use super::EventParent::{Event, Root, Unknown};
    use super::*;

    fn check(events: &[(i32, i32)], expected: &[EventParent]) {
        assert_eq!(find_parents(events.iter().copied()), expected, "{events:?}");
    }

    #[test]
    fn parent_is_the_nearest_shallower_event() {
        check(&[(0, 1), (1, 2), (2, 3), (3, 2), (4, 1)], &[Root, Event(0), Event(1), Event(0), Root]);
        check(&[(0, 1), (1, 4), (2, 4)], &[Root, Event(0), Event(0)]);
    }

    #[test]
    fn parent_before_a_gap_is_unknown() {
        check(&[(2, 3), (3, 4), (4, 3)], &[Unknown, Event(0), Unknown]);
        check(&[(0, 1), (2, 2), (5, 1), (6, 2)], &[Root, Unknown, Root, Event(2)]);
    }
}
