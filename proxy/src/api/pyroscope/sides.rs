//! Queries the one or two merged profiles of a flame graph, and renders them.

use tricord_engine::profiles::merge_profiles;
use tricord_engine::resources::QueryResources;
use tricord_engine::{Error, QueryContext};
use tricord_profile::{CallTree, FrameDetail, MergedProfile, ProfileType};

use super::graph::select_call_site;
use super::rendering::{RenderMemory, RenderedBody, render_body};
use super::selection::{StackSelection, required_type};
use crate::state::Proxy;

/// Filtering, aligning and listing functions together need about this many times the memory of the trees.
const WORKING_MEMORY_FACTOR: usize = 3;

/// The query of a flame graph or a pprof export.
pub(super) struct GraphQuery {
    pub(super) main: StackSelection,
    /// The left side of a diff.
    pub(super) baseline: Option<StackSelection>,
    pub(super) detail: FrameDetail,
}

/// The result of a [`GraphQuery`].
pub(super) struct MergedSides {
    pub(super) profile_type: ProfileType,
    pub(super) main: MergedProfile,
    /// Empty unless `is_diff` is set.
    pub(super) baseline: MergedProfile,
    pub(super) is_diff: bool,
}

impl MergedSides {
    /// Returns the baseline's tree and the main tree.
    pub(super) fn trees(&self) -> [&CallTree; 2] {
        [&self.baseline.tree, &self.main.tree]
    }
}

impl GraphQuery {
    /// Merges the profiles of each side, and calls `write` in the blocking pool to render them.
    pub(super) async fn render<F>(
        self,
        proxy: &Proxy,
        context: &QueryContext,
        write: F,
    ) -> Result<RenderedBody, Error>
    where
        F: FnOnce(&MergedSides, &mut RenderMemory) -> Result<Vec<u8>, Error> + Send + 'static,
    {
        let Self { main: StackSelection { selector, call_site }, baseline, detail } = self;
        let (profile_type, is_diff) = (required_type(&selector)?, baseline.is_some());
        let (mut merged_baseline, mut baseline_call_site) = (MergedProfile::default(), Vec::new());
        let (mut baseline_missing, mut baseline_memory) = (Vec::new(), QueryResources::default());
        if let Some(mut side) = baseline {
            let baseline_type = side.selector.profile_type.get_or_insert_with(|| profile_type.clone());
            if *baseline_type != profile_type {
                return Err(Error::BadData(format!(
                    "cannot compare the profile types {baseline_type} and {profile_type}; use the same type on \
                     both sides"
                )));
            }
            let result = merge_profiles(proxy.engine(), context, side.selector, detail).await?;
            (merged_baseline, baseline_call_site) = (result.value, side.call_site);
            (baseline_missing, baseline_memory) = (result.missing, result.resources);
            // A tenant may have only one permit, which the second query needs.
            baseline_memory.release_permit();
        }
        let mut result = merge_profiles(proxy.engine(), context, selector, detail).await?;
        result.missing.append(&mut baseline_missing);
        let body = render_body(proxy, result, move |main, memory| {
            let _memory = baseline_memory;
            let mut sides = MergedSides { profile_type, main, baseline: merged_baseline, is_diff };
            for (merged, prefix) in [(&mut sides.baseline, baseline_call_site), (&mut sides.main, call_site)]
            {
                memory.add(merged.memory_bytes().saturating_mul(WORKING_MEMORY_FACTOR))?;
                if !prefix.is_empty() {
                    merged.tree = select_call_site(&merged.tree, &prefix);
                }
            }
            write(&sides, memory)
        });
        Ok(body.await?.with_warnings(context))
    }
}
