//! Alertmanager's API v2.

crate::endpoint::endpoints! {
    group "alertmanager";

    under ["/alertmanager"] {
        /// The configuration without receiver settings
        STATUS = GET ["/api/v2/status"], Read;
        /// Receiver names
        RECEIVERS = GET ["/api/v2/receivers"], Read;
        /// List alerts
        LIST_ALERTS = GET ["/api/v2/alerts"], Read;
        /// Send alerts
        POST_ALERTS = POST ["/api/v2/alerts"], Write + SameOrigin;
        /// List alert groups
        ALERT_GROUPS = GET ["/api/v2/alerts/groups"], Read;
        /// List silences
        LIST_SILENCES = GET ["/api/v2/silences"], Read;
        /// Create or update a silence
        POST_SILENCE = POST ["/api/v2/silences"], Responder;
        /// Get a silence
        GET_SILENCE = GET ["/api/v2/silence/{id}"], Read;
        /// Expire a silence
        EXPIRE_SILENCE = DELETE ["/api/v2/silence/{id}"], Responder;
        /// Fixed response
        HEALTHY = GET ["/-/healthy"], Read;
        /// Whether the tenant's state can be read
        READY = GET ["/-/ready"], Read;
        /// Redirect to the web UI
        UI_REDIRECT = GET ["", "/"], Public;
    }
}
