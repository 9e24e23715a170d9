//! Per-tenant write relabeling rules. The proxy validates them, and the state stores them as text.

use tricord_routing::StoredWriteRules;
use tricord_wire::ErrorKind;

use super::{ClusterState, CommandReply, rejected};

/// Maximum size of the names and rules of all tenants. Every shard map contains all of them.
const MAX_TOTAL_BYTES: usize = 1 << 20;

impl ClusterState {
    pub(super) fn set_write_rules(
        &mut self,
        tenant: String,
        text: Option<String>,
        expected: Option<u64>,
    ) -> CommandReply {
        let current = self.write_rules.get(&tenant);
        let revision = current.map_or(0, |rules| rules.revision);
        // This also accepts the retry of a change that was applied but whose response was lost.
        if current.map(|rules| &*rules.text) == text.as_deref() {
            return CommandReply::Revision(revision);
        }

        if let Some(expected) = expected.filter(|expected| *expected != revision) {
            let message = format!(
                "the write relabeling rules were modified concurrently: they have revision {revision}, not \
                 {expected}"
            );
            return rejected(ErrorKind::Conflict, message);
        }

        let Some(text) = text else {
            self.write_rules.remove(&tenant);
            self.version += 1;
            return CommandReply::Revision(0);
        };

        let others = self.write_rules.iter().filter(|(name, _)| **name != tenant);
        let other_bytes: usize = others.map(|(name, rules)| name.len() + rules.text.len()).sum();
        let bytes = other_bytes + tenant.len() + text.len();
        if bytes > MAX_TOTAL_BYTES {
            let message = format!(
                "the write relabeling rules of all tenants would have {bytes} bytes, which exceeds the limit \
                 of {MAX_TOTAL_BYTES}"
            );
            return rejected(ErrorKind::Limit, message);
        }

        self.version += 1;
        self.write_rules.insert(tenant, StoredWriteRules { revision: self.version, text: text.into() });
        CommandReply::Revision(self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_conditional_idempotent_and_bounded() {
        let mut state = ClusterState::default();
        let mut set = |tenant: &str, text: Option<&str>, expected: Option<u64>| match state.set_write_rules(
            tenant.to_owned(),
            text.map(str::to_owned),
            expected,
        ) {
            CommandReply::Revision(revision) => Some(revision),
            _ => None,
        };
        assert_eq!(set("shop", Some("a"), Some(0)), Some(1));
        assert_eq!(set("shop", Some("a"), Some(0)), Some(1), "a retry must succeed");
        assert_eq!(set("shop", Some("b"), Some(0)), None);
        assert_eq!(set("shop", None, Some(7)), None);
        assert_eq!(set("shop", None, Some(1)), Some(0));
        let half = "a".repeat(MAX_TOTAL_BYTES / 2);
        assert_eq!(set("shop", Some(half.as_str()), None), Some(3), "revisions must not be reused");
        assert_eq!(set("pay", Some(half.as_str()), None), None);
        assert_eq!(state.map().write_rules["shop"].revision, 3);
    }
}
