//! The roles that a process can run.

/// One role of a cluster, or all roles in a single process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    All,
    Ingester,
    Querier,
    Proxy,
    Metadata,
}

impl Role {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Ingester => "ingester",
            Self::Querier => "querier",
            Self::Proxy => "proxy",
            Self::Metadata => "metadata",
        }
    }

    pub(crate) fn stores(self) -> bool {
        matches!(self, Self::All | Self::Querier | Self::Metadata)
    }

    pub(crate) fn has_ingester(self) -> bool {
        matches!(self, Self::All | Self::Ingester)
    }
}
