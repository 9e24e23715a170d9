//! Tracks the size of a label set while rules change it.

use crate::LabelSet;

/// A label set whose size is summed on first use and then updated with each change.
pub(crate) struct SizedLabels<'a> {
    labels: &'a mut LabelSet,
    /// `None` until the size is needed, so that rules that only filter never compute it.
    bytes: Option<usize>,
}

impl<'a> SizedLabels<'a> {
    pub(crate) fn new(labels: &'a mut LabelSet) -> Self {
        Self { labels, bytes: None }
    }

    pub(crate) fn as_map(&self) -> &LabelSet {
        self.labels
    }

    /// Returns the total size of the names and values.
    pub(crate) fn bytes(&mut self) -> usize {
        let sum = || self.labels.iter().map(|(name, value)| name.len() + value.len()).sum();
        *self.bytes.get_or_insert_with(sum)
    }

    /// Sets a label, or removes it if `value` is empty. A label without a name is not added.
    pub(crate) fn set(&mut self, name: String, value: String) {
        let name_bytes = name.len();
        let (added_bytes, previous) = if value.is_empty() {
            (0, self.labels.remove(&name))
        } else if name.is_empty() {
            return;
        } else {
            (name_bytes + value.len(), self.labels.insert(name, value))
        };

        let removed_bytes = previous.map_or(0, |previous| name_bytes + previous.len());
        self.bytes = self.bytes.map(|bytes| bytes + added_bytes - removed_bytes);
    }

    /// Removes the labels whose names `should_keep` rejects.
    pub(crate) fn retain(&mut self, should_keep: impl Fn(&str) -> bool) {
        self.labels.retain(|name, value| {
            let is_kept = should_keep(name);
            if !is_kept {
                self.bytes = self.bytes.map(|bytes| bytes - name.len() - value.len());
            }
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_follows_each_change() {
        let mut set = LabelSet::from([("job".to_owned(), "api".to_owned())]);
        let mut labels = SizedLabels::new(&mut set);
        assert_eq!(labels.bytes(), 6);

        for (name, value, expected) in [
            ("pod", "x-1", 12),
            ("pod", "x", 10),
            ("", "unnamed", 10),
            ("missing", "", 10),
            ("job", "", 4),
            ("zone", "a", 9),
        ] {
            labels.set(name.to_owned(), value.to_owned());
            assert_eq!(labels.bytes(), expected, "{name}={value}");
        }

        labels.retain(|name| name == "zone");
        assert_eq!(labels.bytes(), 5);
    }
}
