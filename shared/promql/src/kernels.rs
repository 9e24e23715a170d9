//! Numeric kernels for PromQL functions. A range function kernel computes one value from the samples in a
//! window, independently of labels and the step grid.

pub(crate) mod changes;
pub(crate) mod extended;
pub(crate) mod math;
pub(crate) mod natural;
pub(crate) mod over_time;
pub(crate) mod quantile;
pub(crate) mod rate;
pub(crate) mod rate_columns;
mod rate_layout;
pub(crate) mod regression;
pub(crate) mod sliding;

use std::sync::Arc;

use tricord_model::FloatHistogram;

use crate::annotations::AnnotationCollector;
use crate::ast::{Pos, RangeMode};
use crate::error::EvalError;
use crate::functions::Function;

/// The samples of one series in one range. Floats and histograms are stored separately, each sorted by
/// timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SampleWindow<'a> {
    pub(crate) t_ms: &'a [i64],
    pub(crate) floats: &'a [f64],
    /// The start timestamps of the floats, or empty if there are none.
    pub(crate) start_ms: &'a [i64],
    pub(crate) histogram_t_ms: &'a [i64],
    pub(crate) histograms: &'a [Arc<FloatHistogram>],
    /// The start timestamps of the histograms, or empty if there are none.
    pub(crate) histogram_start_ms: &'a [i64],
}

impl SampleWindow<'_> {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.floats.is_empty() && self.histograms.is_empty()
    }

    /// Returns whether the window has both floats and histograms.
    #[inline]
    pub(crate) fn is_mixed(&self) -> bool {
        !self.floats.is_empty() && !self.histograms.is_empty()
    }
}

/// The inputs of a kernel other than the samples.
pub(crate) struct KernelContext<'a> {
    pub(crate) function: Function,
    /// The start of the range (exclusive). The window may contain earlier samples for interpolation.
    pub(crate) start_ms: i64,
    /// The end of the range (inclusive).
    pub(crate) end_ms: i64,
    pub(crate) range_ms: i64,
    /// The evaluation time of the step, unaffected by `@` and `offset`.
    pub(crate) eval_ms: i64,
    pub(crate) mode: RangeMode,
    /// The values of the scalar arguments at this step, in argument order.
    pub(crate) params: [f64; 2],
    /// Whether start timestamps are used to detect counter resets and to limit extrapolation.
    pub(crate) start_timestamps: bool,
    /// The metric name, for annotations.
    pub(crate) name: &'a str,
    /// The position of the range argument.
    pub(crate) pos: Pos,
    pub(crate) first_arg_pos: Pos,
    pub(crate) args_pos: Pos,
    pub(crate) annotations: &'a mut AnnotationCollector,
    /// A buffer for kernels that sort, reused across windows.
    pub(crate) scratch: &'a mut Vec<f64>,
}

impl KernelContext<'_> {
    pub(crate) fn reject_mixed_window(&mut self) -> Option<WindowValue> {
        self.annotations.warn_mixed_types(self.pos, self.name);
        None
    }

    #[inline]
    pub(crate) fn range_seconds(&self) -> f64 {
        self.range_ms as f64 / 1000.0
    }
}

/// The result of a kernel for one window.
#[derive(Clone, Debug)]
pub(crate) enum WindowValue {
    Float(f64),
    Histogram(FloatHistogram),
    /// An input histogram that is returned without copying.
    Shared(Arc<FloatHistogram>),
}

/// Applies the range function in `context` to a non-empty window.
pub(crate) fn apply(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
) -> Result<Option<WindowValue>, EvalError> {
    use Function as F;
    Ok(match context.function {
        F::Rate => rate::extrapolated_rate(context, window, true, true),
        F::Increase => rate::extrapolated_rate(context, window, true, false),
        F::Delta => rate::extrapolated_rate(context, window, false, false),
        F::Irate => rate::instant_rate(context, window, true),
        F::Idelta => rate::instant_rate(context, window, false),
        F::Resets => changes::resets(context, window),
        F::Changes => changes::changes(context, window),
        F::Deriv => regression::deriv(context, window),
        F::PredictLinear => regression::predict_linear(context, window),
        F::DoubleExponentialSmoothing => return regression::double_exponential_smoothing(context, window),
        F::SumOverTime => over_time::sum(context, window),
        F::AvgOverTime => over_time::avg(context, window),
        F::CountOverTime => Some(WindowValue::Float((window.floats.len() + window.histograms.len()) as f64)),
        F::PresentOverTime => Some(WindowValue::Float(1.0)),
        F::FirstOverTime => over_time::first(window),
        F::LastOverTime => over_time::last(window),
        F::MinOverTime | F::MaxOverTime | F::TsOfMinOverTime | F::TsOfMaxOverTime => {
            over_time::min_or_max(context, window)
        }
        F::TsOfFirstOverTime => over_time::edge_timestamp(window, false),
        F::TsOfLastOverTime => over_time::edge_timestamp(window, true),
        F::StddevOverTime | F::StdvarOverTime => over_time::variance(context, window),
        F::QuantileOverTime => over_time::quantile(context, window),
        F::MadOverTime => over_time::median_absolute_deviation(context, window),
        other => {
            let text = format!("function {:?} does not take a range vector", other.as_str());
            return Err(EvalError::BadData(text));
        }
    })
}
