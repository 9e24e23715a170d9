//! The routes that connect signals.

use crate::Opaque;
use crate::types::catalog::{CatalogParams, ResourceList, ServiceList, ServiceMap};
use crate::types::causes::{CausesParams, CausesReport};
use crate::types::changes::{Change, ChangesParams, ChangesReport, NewChangeParams};
use crate::types::compare::{CompareParams, CompareReport};
use crate::types::correlate::{CorrelateParams, CorrelateReport};
use crate::types::entities::{EntitiesParams, EntityList};
use crate::types::impact::{ImpactParams, ImpactReport};
use crate::types::snapshots::{Snapshot, SnapshotParams};
use crate::types::source_links::{FrameLinks, SourceLinksParams};
use crate::types::tags::{
    DeletedTagTable, TagDownloadParams, TagTableExport, TagTableSummary, TagUploadParams,
};
use crate::types::verdict::{VerdictParams, VerdictReport};

crate::endpoint::endpoints! {
    group "correlation";

    under ["/api/v1"] {
        /// [Instances, pods and nodes](catalog.md#resources)
        RESOURCES(CatalogParams) -> ResourceList = GET|POST ["/resources"], Read;
        /// [Services](catalog.md#services)
        SERVICES(CatalogParams) -> ServiceList = GET|POST ["/services"], Read;
        /// [Services and the calls between them](catalog.md#service-map)
        SERVICE_MAP(CatalogParams) -> ServiceMap = GET|POST ["/service_map"], Read;
        /// [Services, endpoints, hosts, databases and other entities](entities.md)
        ENTITIES(EntitiesParams) -> EntityList = GET|POST ["/entities"], Read;
        /// [Root causes](incident-analysis.md#root-causes)
        CAUSES(CausesParams) -> CausesReport = GET|POST ["/causes"], Read;
        /// [Attribute comparison](incident-analysis.md#comparing-attributes)
        COMPARE(CompareParams) -> CompareReport = GET|POST ["/compare"], Read;
        /// [Impact analysis](incident-analysis.md#impact-analysis)
        IMPACT(ImpactParams) -> ImpactReport = GET|POST ["/impact"], Read;
        /// [List changes](incident-analysis.md#listing-changes)
        LIST_CHANGES(ChangesParams) -> ChangesReport = GET ["/changes"], Read;
        /// [Record a change](incident-analysis.md#recording-changes)
        RECORD_CHANGE(NewChangeParams) -> Change = POST ["/changes"], Write;
        /// [Rate a deployment](incident-analysis.md#deployment-verdicts)
        VERDICT(VerdictParams) -> VerdictReport = GET|POST ["/changes/verdict"], Read;
        /// [Related data](catalog.md#related-data)
        CORRELATE(CorrelateParams) -> CorrelateReport = GET|POST ["/correlate"], Read;
        /// [Source links of profile frames](catalog.md#source-links-in-profiles)
        SOURCE_LINKS(SourceLinksParams) -> FrameLinks = GET|POST ["/source_links"], Read;
        /// [List snapshots](snapshots.md)
        LIST_SNAPSHOTS(()) -> Vec<Snapshot> = GET ["/snapshots"], Read;
        /// [Create a snapshot](snapshots.md#creating-a-snapshot)
        CREATE_SNAPSHOT(SnapshotParams) -> Snapshot = POST ["/snapshots"], Admin;
        /// Describe a snapshot
        GET_SNAPSHOT(()) -> Snapshot = GET ["/snapshots/{name}"], Read;
        /// [Delete a snapshot](snapshots.md#deleting-a-snapshot)
        DELETE_SNAPSHOT(()) -> () = DELETE ["/snapshots/{name}"], Admin;
        /// [List tag tables](tag-tables.md#api)
        LIST_TAG_TABLES(()) -> Vec<TagTableSummary> = GET ["/tags"], Read;
        /// Download a tag table
        GET_TAG_TABLE(TagDownloadParams) -> TagTableExport = GET ["/tags/{name}"], Read;
        /// Upload a tag table
        PUT_TAG_TABLE(TagUploadParams, Opaque) -> TagTableSummary = PUT ["/tags/{name}"], Admin;
        /// Delete a tag table
        DELETE_TAG_TABLE(()) -> DeletedTagTable = DELETE ["/tags/{name}"], Admin;
    }
}
