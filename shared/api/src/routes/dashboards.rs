//! The routes of dashboards, which are Grafana's, and of saved views.

use crate::types::views::{SavedView, SavedViewList, ViewDefinition};

crate::endpoint::endpoints! {
    group "dashboards";

    under ["/grafana/api"] {
        /// List dashboards. `query` and `tag` filter them, and `deleted=true` lists the deleted ones.
        SEARCH = GET ["/search"], Read;
        /// [Create or replace a dashboard](../query/dashboards.md#manage-dashboards-as-code)
        SAVE = POST ["/dashboards/db"], Responder;
        /// Get a dashboard
        GET_DASHBOARD = GET ["/dashboards/uid/{uid}"], Read;
        /// Delete a dashboard. It can be restored for 30 days, unless the request has `permanent=true`.
        DELETE_DASHBOARD = DELETE ["/dashboards/uid/{uid}"], Responder;
        /// List the stored versions of a dashboard
        LIST_VERSIONS = GET ["/dashboards/uid/{uid}/versions"], Read;
        /// Get a version of a dashboard
        GET_VERSION = GET ["/dashboards/uid/{uid}/versions/{version}"], Read;
    }

    under ["/api/v1"] {
        /// List the saved views of the web UI
        LIST_VIEWS(()) -> SavedViewList = GET ["/views"], Read;
        /// Create or replace a view. With `If-None-Match: *`, an existing view is not replaced.
        PUT_VIEW((), ViewDefinition) -> SavedView = PUT ["/views/{name}"], Responder;
        /// Delete a view, and return it
        DELETE_VIEW(()) -> SavedView = DELETE ["/views/{name}"], Responder;
    }
}
