//! The on-call API.

crate::endpoint::endpoints! {
    group "on_call";

    under ["/api/v1/on-call"] {
        /// Receivers with their backlog and last error, people, hooks and chains. `enabled` is false for a
        /// tenant without a file.
        STATUS = GET ["/status"], Read;
        /// List pages
        LIST_PAGES = GET ["/pages"], Read;
        /// Get a page with its alerts
        GET_PAGE = GET ["/pages/{id}"], Read;
        /// Acknowledge a page, optionally for a `duration`
        ACKNOWLEDGE = POST ["/pages/{id}/acknowledge"], Responder;
        /// Remove the acknowledgement
        UNACKNOWLEDGE = POST ["/pages/{id}/unacknowledge"], Responder;
        /// Resolve a page of an external Alertmanager
        RESOLVE = POST ["/pages/{id}/resolve"], Responder;
        /// Shifts, gaps and overrides, by default for two weeks
        SCHEDULES = GET ["/schedules"], Read;
        /// Add an override: `schedule`, `person`, `end`, and optionally `start`, `replaces` and `comment`
        ADD_OVERRIDE = POST ["/overrides"], Responder;
        /// Delete an override
        DELETE_OVERRIDE = DELETE ["/overrides/{id}"], Responder;
        /// Send a test notification to a `receiver` or a `person`, at most 20 per minute
        TEST = POST ["/test"], Responder;
        /// Events, by default of the last day
        HISTORY = GET ["/history"], Read;
        /// Record a `verdict` on a `page` or an `alertname`, optionally with a `comment`
        FEEDBACK = POST ["/feedback"], Responder;
        /// Rules ranked by their noise, by default of the last week
        NOISE = GET ["/noise"], Read;
        /// [Open or update a page](../alert/on-call.md#behind-an-existing-alertmanager) from Alertmanager's
        /// webhook
        WEBHOOK = POST ["/webhook/{chain}"], Write + SameOrigin;
    }

    under ["/on-call"] {
        /// Target of [acknowledgement links](../alert/on-call.md#acknowledgement-links), which shows a button
        SHOW_LINK = GET ["/acknowledge"], Public;
        /// Acknowledge the page that the link's signed `token` names
        CONFIRM_LINK = POST ["/acknowledge"], Public + Audited;
    }
}
