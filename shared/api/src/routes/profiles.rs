//! The profiles API and the Pyroscope API.

use crate::Opaque;
use crate::types::profiles::{
    FlameGraphData, FlameGraphParams, PprofParams, ProfileListParams, ProfileParams, ProfileSummary,
    ProfileTotals, ProfileTotalsParams, ProfileTypeSummary,
};

crate::endpoint::endpoints! {
    group "profiles";

    under ["/api/v1/profiles"] {
        /// Profile types and their services
        TYPES(ProfileParams) -> Vec<ProfileTypeSummary> = GET|POST ["/types"], Read;
        /// Label names
        LABELS(ProfileParams) -> Vec<String> = GET|POST ["/labels"], Read;
        /// Label values
        LABEL_VALUES(ProfileParams) -> Vec<String> = GET|POST ["/label/{name}/values"], Read;
        /// The newest profiles
        LIST(ProfileListParams) -> Vec<ProfileSummary> = GET|POST ["/list"], Read;
        /// Totals over time
        TOTALS(ProfileTotalsParams) -> ProfileTotals = GET|POST ["/totals"], Read;
        /// Flame graph and top functions, or a diff
        FLAME_GRAPH(FlameGraphParams) -> FlameGraphData = GET|POST ["/flamegraph"], Read;
        /// Merged profile for `go tool pprof`
        PPROF(PprofParams) -> Opaque = GET|POST ["/pprof"], Read;
    }

    under [""] {
        /// Queries of Grafana's Pyroscope data source and Profiles Drilldown
        QUERIER = POST ["/querier.v1.QuerierService/{method}"], Read;
        /// `Get` returns an empty list of settings, for Profiles Drilldown
        SETTINGS = POST ["/settings.v1.SettingsService/{method}"], Read;
        /// Not supported (501)
        UNSUPPORTED = POST [
            "/settings.v1.RecordingRulesService/{method}",
            "/vcs.v1.VCSService/{method}",
            "/adhocprofiles.v1.AdHocProfileService/{method}"
        ], Read;
        /// Flame graph in Pyroscope's JSON format
        RENDER = GET ["/pyroscope/render"], Read;
        /// Diff in Pyroscope's JSON format
        RENDER_DIFF = GET ["/pyroscope/render-diff"], Read;
    }
}
