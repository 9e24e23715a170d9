//! The roles that a process can run.

/// One role of a cluster, or all roles in a single process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessRole {
    All,
    Ingester,
    Querier,
    Proxy,
    Metadata,
}

impl ProcessRole {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Ingester => "ingester",
            Self::Querier => "querier",
            Self::Proxy => "proxy",
            Self::Metadata => "metadata",
        }
    }

    pub(crate) fn is_stateful(self) -> bool {
        matches!(self, Self::All | Self::Querier | Self::Metadata)
    }

    pub(crate) fn has_ingester(self) -> bool {
        matches!(self, Self::All | Self::Ingester)
    }
}
