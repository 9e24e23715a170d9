//! The routes of federated queries.

use crate::types::admin::FederationStatus;

crate::endpoint::endpoints! {
    group "federation";

    under ["/api/v1", "/prometheus/api/v1"] {
        /// The tenant's [federation members](../operate/federation.md) and their health
        MEMBERS(()) -> FederationStatus = GET ["/status/federation"], Read;
    }

    under ["/api/v1"] {
        /// Run part of a query for the entry point of a federation. The format is internal.
        FRAGMENT = POST ["/federation/fragment"], Read;
    }
}
