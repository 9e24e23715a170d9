//! Health, metrics, the web UI and other routes that belong to no larger API.

use crate::types::whoami::Whoami;

crate::endpoint::endpoints! {
    group "server";

    under [""] {
        /// [Liveness check](../operate/monitoring.md#health-and-metrics)
        LIVE = GET ["/health/live", "/-/healthy", "/prometheus/-/healthy"], Probe;
        /// Readiness check: 503 with the reason if the process is not ready
        READY = GET ["/health/ready", "/-/ready", "/prometheus/-/ready"], Probe;
        /// [Reload the configuration files](ports-and-files.md#reloading) of the process
        RELOAD = POST|PUT ["/-/reload", "/prometheus/-/reload", "/alertmanager/-/reload"], Cluster;
        /// Metrics of the process, in the Prometheus text format or OpenMetrics
        METRICS = GET ["/metrics"], Cluster;
        /// The OpenAPI 3.1 document of these routes
        OPENAPI = GET ["/api/openapi.json"], Identity;
        /// [The client's tenants and permissions](#whoami), and the server's features
        WHOAMI(()) -> Whoami = GET ["/api/v1/whoami"], Identity;
        /// [Read-only tools for AI agents](../query/mcp.md), over Streamable HTTP
        MCP = POST ["/mcp"], Read + SameOrigin;
        /// Redirect to `/ui/overview` if `Accept` contains `text/html`, otherwise 404
        UI_ROOT = GET ["/", "/ui", "/ui/"], Public;
        /// Screens and assets of the web UI
        UI_FILES = GET ["/ui/{*file}"], Public;
    }
}
