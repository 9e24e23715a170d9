// Completes PromQL with Prometheus's own completion, and adds Tricord's functions.

import { CompletionContext, type CompletionResult } from "@codemirror/autocomplete";
import { ensureSyntaxTree } from "@codemirror/language";
import { EditorState } from "@codemirror/state";
import {
  LanguageType,
  newCompleteStrategy,
  type PrometheusClient,
  promQLLanguage,
} from "@prometheus-io/codemirror-promql";
import { metricNamesRequest } from "../../api/series";
import { quoteLabelName, quoteMetricName } from "../../lib/escape";
import { type Lookup, MAX_VALUES } from "./cursor";

const PARSE_TIMEOUT_MS = 500;
const LANGUAGE = promQLLanguage(LanguageType.PromQL);
const TRICORD_FUNCTIONS = Object.entries({
  seasonal_median:
    "seasonal_median(v[range], period, count): the median of the same range in earlier periods",
  seasonal_mad:
    "seasonal_mad(v[range], period, count): the median absolute deviation from the seasonal median",
}).map(([label, info]) => ({ label, info, detail: "function", type: "function" }));

function createClient(lookup: Lookup): PrometheusClient {
  async function list(path: string, metric = ""): Promise<string[]> {
    return (await lookup({ path, params: { "match[]": metric, limit: MAX_VALUES } })) ?? [];
  }
  return {
    metricNames: async () => ((await lookup<string[]>(metricNamesRequest())) ?? []).map(quoteMetricName),
    labelNames: async (metric) =>
      (await list("/api/v1/labels", metric)).filter((name) => name !== "__name__").map(quoteLabelName),
    labelValues: (name, metric) => list(`/api/v1/label/${encodeURIComponent(name)}/values`, metric),
    // Without a prototype, a metric named `constructor` has no metadata.
    metricMetadata: async () =>
      Object.assign(
        Object.create(null),
        await lookup({ path: "/api/v1/metadata", params: { limit_per_metric: 1, limit: 10_000 } }),
      ),
    series: async () => [],
    flags: async () => ({}),
  };
}

export async function complete(context: CompletionContext, lookup: Lookup): Promise<CompletionResult | null> {
  // The upstream grammar parses a copy in which a known function stands in for Tricord's.
  const doc = String(context.state.doc).replace(/\bseasonal_(median|mad)(?=\s*\()/g, (name) =>
    "rate".padEnd(name.length),
  );
  const state = EditorState.create({ doc, extensions: LANGUAGE });
  ensureSyntaxTree(state, doc.length, PARSE_TIMEOUT_MS);
  const copy = new CompletionContext(state.update().state, context.pos, context.explicit);
  const result = await newCompleteStrategy({ remote: createClient(lookup) }).promQL(copy);
  const hasFunctions = result?.options.some(({ type, label }) => type === "function" && label === "rate");
  return result && hasFunctions ? { ...result, options: [...result.options, ...TRICORD_FUNCTIONS] } : result;
}
