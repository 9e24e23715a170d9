//! The on-call API.

use crate::Opaque;
use crate::types::on_call::{
    AcknowledgeParams, AcknowledgeRequest, AcknowledgementLinkParams, AlertFeedbackRequest,
    AlertRecipientList, AlertRecipientParams, NoiseRanking, OnCallActorParams, OnCallConfirmation,
    OnCallHistory, OnCallHistoryParams, OnCallOverride, OnCallPage, OnCallRangeParams, OnCallStatus,
    PageChangeRequest, PageList, PageListParams, PageWebhookResult, ReceiverTestReport, ReceiverTestRequest,
    ScheduleList, ScheduleOverrideRequest,
};

crate::endpoint::endpoints! {
    group "on_call";

    under ["/api/v1/on-call"] {
        /// Receivers with their backlog and last error, people, hooks and chains. `enabled` is false for a
        /// tenant without a configuration.
        STATUS(()) -> OnCallStatus = GET ["/status"], Read;
        /// List the receivers that an alert with these `labels` would notify
        RECIPIENTS(AlertRecipientParams) -> AlertRecipientList = GET ["/recipients"], Read;
        /// List pages
        LIST_PAGES(PageListParams) -> PageList = GET ["/pages"], Read;
        /// Get a page with its alerts
        GET_PAGE(()) -> OnCallPage = GET ["/pages/{id}"], Read;
        /// Acknowledge a page, optionally for a `duration`
        ACKNOWLEDGE(AcknowledgeParams, AcknowledgeRequest) -> OnCallPage =
            POST ["/pages/{id}/acknowledge"], Responder;
        /// Remove the acknowledgement
        UNACKNOWLEDGE((), PageChangeRequest) -> OnCallPage = POST ["/pages/{id}/unacknowledge"], Responder;
        /// Resolve a page of an external Alertmanager
        RESOLVE((), PageChangeRequest) -> OnCallPage = POST ["/pages/{id}/resolve"], Responder;
        /// Shifts, gaps and overrides, by default for two weeks
        SCHEDULES(OnCallRangeParams) -> ScheduleList = GET ["/schedules"], Read;
        /// Add an override: `schedule`, `person`, `end`, and optionally `start`, `replaces` and `comment`
        ADD_OVERRIDE((), ScheduleOverrideRequest) -> OnCallOverride = POST ["/overrides"], Responder;
        /// Delete an override
        DELETE_OVERRIDE(OnCallActorParams) -> OnCallConfirmation = DELETE ["/overrides/{id}"], Responder;
        /// Send a test notification to a `receiver` or a `person`, at most 20 per minute
        TEST((), ReceiverTestRequest) -> ReceiverTestReport = POST ["/test"], Responder;
        /// Events, by default of the last day
        HISTORY(OnCallHistoryParams) -> OnCallHistory = GET ["/history"], Read;
        /// Record a `verdict` on a `page` or an `alertname`, optionally with a `comment`
        FEEDBACK((), AlertFeedbackRequest) -> OnCallConfirmation = POST ["/feedback"], Responder;
        /// Rules ranked by their noise, by default of the last week
        NOISE(OnCallRangeParams) -> NoiseRanking = GET ["/noise"], Read;
        /// [Open or update a page](../alert/on-call.md#behind-an-existing-alertmanager) from Alertmanager's
        /// webhook
        WEBHOOK((), Opaque) -> PageWebhookResult = POST ["/webhook/{chain}"], Write + SameOrigin;
    }

    under ["/on-call"] {
        /// Target of [acknowledgement links](../alert/on-call.md#acknowledgement-links), which shows a button
        SHOW_LINK(AcknowledgementLinkParams) -> Opaque = GET ["/acknowledge"], Public;
        /// Acknowledge the page that the link's signed `token` names
        CONFIRM_LINK(AcknowledgementLinkParams) -> Opaque = POST ["/acknowledge"], Public + Audited;
    }
}
