//! The profile queries of a correlation session.
//!
//! Callers query only the profiles that the catalog lists, so a tenant without profiles runs no such query.

use tricord_engine::catalog::format_selector;
use tricord_engine::lookup::LookupResult;
use tricord_engine::resources::QueryResources;
use tricord_engine::{Error, profiles};
use tricord_metadata_client::{ObjectCollection, ProfileRequest};
use tricord_model::Matcher;
use tricord_profile::{
    FrameDetail, MergedProfile, PROFILE_TYPE_LABEL, ProfileSelector, ProfileType, TotalPoint,
};

use super::CorrelationSession;
use crate::period::Period;

/// The profiles of one type whose labels satisfy all matchers.
pub struct ProfileSelection {
    /// The type of the selected profiles.
    pub profile_type: ProfileType,
    /// The label matchers that the profiles must satisfy.
    pub matchers: Vec<Matcher>,
}

impl ProfileSelection {
    /// Returns whether the values are nanoseconds of CPU time.
    pub fn is_cpu_time(&self) -> bool {
        is_cpu_time(&self.profile_type)
    }

    /// Returns the query in [`QueryLanguage::Pyroscope`](crate::QueryLanguage::Pyroscope).
    pub fn query(&self) -> String {
        format!("{}{}", self.profile_type, format_selector(&self.matchers))
    }

    /// Returns the selector of the profiles that start in `period`, including its end.
    pub(crate) fn selector(&self, period: Period) -> ProfileSelector {
        ProfileSelector {
            profile_type: Some(self.profile_type.clone()),
            ..select_all_types(&self.matchers, period)
        }
    }
}

fn select_all_types(matchers: &[Matcher], period: Period) -> ProfileSelector {
    ProfileSelector {
        matchers: vec![matchers.to_vec()],
        ..ProfileSelector::new(period.start_ms, period.end_ms)
    }
}

/// Ignores the name and the period type, which differ between profilers.
fn is_cpu_time(profile_type: &ProfileType) -> bool {
    profile_type.sample_type() == "cpu" && profile_type.unit() == "nanoseconds"
}

/// Ranks CPU time first, then wall time.
fn rank_type(profile_type: &ProfileType) -> (bool, bool) {
    (!is_cpu_time(profile_type), profile_type.sample_type() != "wall")
}

impl CorrelationSession<'_> {
    /// Selects CPU time if `matchers` have such profiles in `period`, or else wall time, or else the first type.
    /// Returns `None` if there are no profiles or the query was skipped.
    pub(crate) async fn select_profiles(
        &self,
        matchers: Vec<Matcher>,
        period: Period,
    ) -> Result<Option<ProfileSelection>, Error> {
        let (selector, names) = (select_all_types(&matchers, period), vec![PROFILE_TYPE_LABEL.to_owned()]);
        let result = profiles::list_series(self.engine, &self.next_context(), selector, names).await;
        let Some((series, _memory)) = self.finish_profile_query(result)? else { return Ok(None) };
        let profile_type = series.iter().filter_map(ProfileType::from_labels).min_by_key(rank_type);
        Ok(profile_type.map(|profile_type| ProfileSelection { profile_type, matchers }))
    }

    /// Counts profiles without reading their rows. Returns 0 if the query was skipped.
    pub(crate) async fn count_profiles(
        &self,
        selection: &ProfileSelection,
        period: Period,
    ) -> Result<u64, Error> {
        Ok(self.total_profiles(selection, period).await?.iter().map(|point| point.profiles).sum())
    }

    /// Returns the totals of the profiles without reading their rows, or nothing if the query was skipped.
    pub async fn total_profiles(
        &self,
        selection: &ProfileSelection,
        period: Period,
    ) -> Result<Vec<TotalPoint>, Error> {
        let (selector, step_ms) = (selection.selector(period), period.duration_ms() + 1);
        let result =
            profiles::query_totals(self.engine, &self.next_context(), selector, Vec::new(), step_ms).await;
        let Some((totals, _memory)) = self.finish_profile_query(result)? else { return Ok(Vec::new()) };
        Ok(totals.into_iter().flat_map(|series| series.points).collect())
    }

    /// Returns the tenant's requests for profiles, or `None` if no scraper of the tenant is known to be running.
    pub async fn load_profile_requests(&self) -> Result<Option<ObjectCollection<ProfileRequest>>, Error> {
        let cluster = self.engine.scatter().cluster();
        let tenant = self.context.single_tenant()?;
        let scrapers = cluster.scrapers().await.unwrap_or_default();
        if !scrapers.iter().any(|scraper| scraper.tenant == tenant.as_str()) {
            return Ok(None);
        }

        let mut requests = ObjectCollection::new(cluster.clone(), tenant);
        requests.refresh().await?;
        Ok(Some(requests))
    }

    /// Returns the sum of the profiles by function name, and its memory reservation. Returns `None` if the query
    /// was skipped.
    pub(crate) async fn merge_profiles(
        &self,
        selector: ProfileSelector,
    ) -> Result<Option<(MergedProfile, QueryResources)>, Error> {
        let result =
            profiles::merge_profiles(self.engine, &self.next_context(), selector, FrameDetail::Name).await;
        self.finish_profile_query(result)
    }

    /// Releases the permit of a query. Skips the query with a warning if it exceeded a limit.
    fn finish_profile_query<T>(
        &self,
        result: Result<LookupResult<T>, Error>,
    ) -> Result<Option<(T, QueryResources)>, Error> {
        let Some(mut found) = self.skip_over_limit("some profiles", result)? else { return Ok(None) };
        self.record_missing(found.missing);
        found.resources.release_permit();
        Ok(Some((found.value, found.resources)))
    }
}
