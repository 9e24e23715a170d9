//! The receivers and scrape jobs in the configuration store.

use crate::types::setup::{SetupDefinition, SetupList};

crate::endpoint::endpoints! {
    group "setup";

    under ["/api/v1/admin"] {
        /// List the tenant's [stored receivers](setup.md#receivers), and export them
        LIST_RECEIVERS(()) -> SetupList = GET ["/receivers"], Cluster + Setup;
        /// Create or replace a receiver with its routes
        PUT_RECEIVER((), SetupDefinition) -> () = PUT ["/receivers/{name}"], Cluster + Setup;
        /// Delete a receiver
        DELETE_RECEIVER(()) -> () = DELETE ["/receivers/{name}"], Cluster + Setup;
        /// List the [stored scrape jobs](setup.md#scrape-jobs), and export them
        LIST_SCRAPE_JOBS(()) -> SetupList = GET ["/scrape-jobs"], Cluster + Setup;
        /// Create or replace a scrape job
        PUT_SCRAPE_JOB((), SetupDefinition) -> () = PUT ["/scrape-jobs/{name}"], Cluster + Setup;
        /// Delete a scrape job
        DELETE_SCRAPE_JOB(()) -> () = DELETE ["/scrape-jobs/{name}"], Cluster + Setup;
    }
}
