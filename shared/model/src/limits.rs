//! Per-tenant limit overrides, which the metadata service stores and which take precedence over the
//! configuration.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Defines [`LimitOverrides`] and the methods that iterate over all of its fields.
macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// One tenant's overrides of the configured limits. `None` means that the configured value applies.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        pub struct LimitOverrides {
            $(
                $(#[$doc])*
                #[serde(default, skip_serializing_if = "Option::is_none")]
                pub $name: Option<u64>,
            )*
        }

        impl LimitOverrides {
            /// The names of all limits, in declaration order.
            pub const NAMES: &[&str] = &[$(stringify!($name)),*];

            /// Returns the override of each limit, in the order of [`Self::NAMES`].
            #[must_use]
            pub fn values(&self) -> Vec<Option<u64>> {
                vec![$(self.$name),*]
            }

            /// Applies the overrides that are set in `other` and leaves the rest unchanged.
            pub fn overlay(&mut self, other: &Self) {
                $(self.$name = other.$name.or(self.$name);)*
            }
        }
    };
}

limits! {
    /// Sustained rate of samples, spans, log records and profiles per second; 0 for unlimited.
    rate,
    /// Number of samples, spans, log records and profiles that may arrive in a burst above `rate`.
    burst,
    /// Maximum number of labels per series, including the metric name.
    max_labels,
    /// Maximum length of a label name in bytes.
    max_label_name_bytes,
    /// Maximum length of a label value in bytes.
    max_label_value_bytes,
    /// Maximum number of active series; 0 for unlimited.
    max_series,
    /// Sustained rate of spans per second; 0 to apply only `rate`.
    span_rate,
    /// Sustained rate of log records per second; 0 to apply only `rate`.
    log_rate,
    /// Sustained rate of profiles per second; 0 to apply only `rate`.
    profile_rate,
    /// Maximum number of concurrent queries per proxy. Further queries wait.
    max_concurrent_queries,
    /// Maximum number of raw samples that one query may read and hold in memory.
    max_query_samples,
    /// Maximum size in bytes of one data node's response to a query fragment.
    max_query_bytes,
    /// Query timeout in milliseconds.
    max_query_ms,
}

impl LimitOverrides {
    /// Returns whether no limit is overridden.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Limit overrides by tenant name.
pub type TenantOverrides = BTreeMap<String, LimitOverrides>;
