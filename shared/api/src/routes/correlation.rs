//! The routes that connect signals.

crate::endpoint::endpoints! {
    group "correlation";

    under ["/api/v1"] {
        /// [Instances, pods and nodes](catalog.md#resources)
        RESOURCES = GET|POST ["/resources"], Read;
        /// [Services](catalog.md#services)
        SERVICES = GET|POST ["/services"], Read;
        /// [Services and the calls between them](catalog.md#service-map)
        SERVICE_MAP = GET|POST ["/service_map"], Read;
        /// [Root causes](incident-analysis.md#root-causes)
        CAUSES = GET|POST ["/causes"], Read;
        /// [Attribute comparison](incident-analysis.md#comparing-attributes)
        COMPARE = GET|POST ["/compare"], Read;
        /// [Impact analysis](incident-analysis.md#impact-analysis)
        IMPACT = GET|POST ["/impact"], Read;
        /// [List changes](incident-analysis.md#listing-changes)
        LIST_CHANGES = GET ["/changes"], Read;
        /// [Record a change](incident-analysis.md#recording-changes)
        RECORD_CHANGE = POST ["/changes"], Write;
        /// [Rate a deployment](incident-analysis.md#deployment-verdicts)
        VERDICT = GET|POST ["/changes/verdict"], Read;
        /// [Related data](catalog.md#related-data)
        CORRELATE = GET|POST ["/correlate"], Read;
        /// [Source links of profile frames](catalog.md#source-links-in-profiles)
        SOURCE_LINKS = GET|POST ["/source_links"], Read;
        /// [List snapshots](snapshots.md)
        LIST_SNAPSHOTS = GET ["/snapshots"], Read;
        /// [Create a snapshot](snapshots.md#creating-a-snapshot)
        CREATE_SNAPSHOT = POST ["/snapshots"], Admin;
        /// Describe a snapshot
        GET_SNAPSHOT = GET ["/snapshots/{name}"], Read;
        /// [Delete a snapshot](snapshots.md#deleting-a-snapshot)
        DELETE_SNAPSHOT = DELETE ["/snapshots/{name}"], Admin;
        /// [List tag tables](tag-tables.md#api)
        LIST_TAG_TABLES = GET ["/tags"], Read;
        /// Download a tag table
        GET_TAG_TABLE = GET ["/tags/{name}"], Read;
        /// Upload a tag table
        PUT_TAG_TABLE = PUT ["/tags/{name}"], Admin;
        /// Delete a tag table
        DELETE_TAG_TABLE = DELETE ["/tags/{name}"], Admin;
    }
}
