//! The routes of inspection, incidents and SLOs.

use crate::types::heartbeats::HeartbeatList;
use crate::types::incidents::{
    Incident, IncidentAssignment, IncidentList, IncidentNote, IncidentParams, IncidentsParams,
};
use crate::types::inspection::{CheckList, CheckParams, DisabledCheckList, InspectParams, InspectionReport};
use crate::types::slos::{Slo, SloDefinition, SloList, SloParams};

crate::endpoint::endpoints! {
    group "incidents";

    under ["/api/v1"] {
        /// [Find problems at any time](incidents.md#inspection)
        INSPECT(InspectParams) -> InspectionReport = GET|POST ["/inspect"], Read;
        /// [List the checks of an entity, with their normal ranges](incidents.md#checks-of-an-entity)
        LIST_CHECKS(CheckParams) -> CheckList = GET ["/checks"], Read;
        /// List the disabled checks
        LIST_DISABLED_CHECKS(()) -> DisabledCheckList = GET ["/checks/disabled"], Read;
        /// Disable a check for one entity
        DISABLE_CHECK(CheckParams) -> DisabledCheckList = PUT ["/checks/disabled"], Admin;
        /// Enable that check again
        ENABLE_CHECK(CheckParams) -> DisabledCheckList = DELETE ["/checks/disabled"], Admin;
        /// List the heartbeats
        LIST_HEARTBEATS(()) -> HeartbeatList = GET ["/heartbeats"], Read;
        /// [List incidents](incidents.md#api)
        LIST(IncidentsParams) -> IncidentList = GET ["/incidents"], Read;
        /// Inspect a time, update the incidents with its findings, and list the open incidents
        UPDATE(InspectParams) -> IncidentList = POST ["/incidents"], Admin;
        /// Get an incident, or its summary in Markdown
        GET_INCIDENT(IncidentParams) -> Incident = GET ["/incidents/{id}"], Read;
        /// Delete an incident, and return it
        DELETE_INCIDENT(()) -> Incident = DELETE ["/incidents/{id}"], Admin;
        /// Add a note to the timeline
        ADD_NOTE((), IncidentNote) -> Incident = POST ["/incidents/{id}/notes"], Responder;
        /// Acknowledge an open incident
        ACKNOWLEDGE((), IncidentNote) -> Incident = POST ["/incidents/{id}/acknowledge"], Responder;
        /// Set or remove the `assignee`
        ASSIGN((), IncidentAssignment) -> Incident = PUT ["/incidents/{id}/assignee"], Responder;
        /// Resolve an incident. It reopens if the next inspection still finds the problem.
        RESOLVE((), IncidentNote) -> Incident = POST ["/incidents/{id}/resolve"], Responder;
        /// Mark an incident as expected, which resolves it and prevents its repetition for 30 days
        MARK_EXPECTED((), IncidentNote) -> Incident = PUT ["/incidents/{id}/expected"], Responder;
        /// Remove that mark
        UNMARK_EXPECTED(()) -> Incident = DELETE ["/incidents/{id}/expected"], Responder;
        /// [List SLOs with their budgets](slos.md#api)
        LIST_SLOS(SloParams) -> SloList = GET ["/slos"], Read;
        /// Get an SLO with its budget
        GET_SLO(SloParams) -> Slo = GET ["/slos/{name}"], Read;
        /// Create or replace an SLO from JSON or YAML
        PUT_SLO((), SloDefinition) -> Slo = PUT ["/slos/{name}"], Admin;
        /// Delete an SLO, and return its definition
        DELETE_SLO(()) -> Slo = DELETE ["/slos/{name}"], Admin;
    }
}
