// Says who will be notified of an alert, or that nobody will. An alert has the labels of its series and those of its
// rule, so the routes are tested once for each series.

import { BellRing } from "lucide-react";
import type { ReactNode } from "react";
import { type ApiResponse, fetchApi, type RequestOptions } from "../../api/client";
import type { AlertRecipient, AlertRecipientList } from "../../api/generated";
import { ALERTMANAGERS_REQUEST, ON_CALL_PATH } from "../../api/onCall";
import { useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { Notice } from "../../components/status";
import { type Labels, pluralize } from "../../lib/format";
import { useDebounced } from "../../lib/useDebounced";
import { describeLabels } from "../metrics/legend";
import { MAX_RECENT_SERIES, type RecentSeries } from "./useRecentSeries";

const RECIPIENTS_PATH = `${ON_CALL_PATH}/recipients`;
const ROUTING_DELAY_MS = 300;

interface RoutedSeries extends AlertRecipientList {
  labels: Labels;
}

interface RoutingResult {
  /** The argument of `routeSeries` that this result belongs to. */
  input: string;
  series: RoutedSeries[];
}

/**
 * Sends one request for each series, or one for the rule's labels if there are none. `input` is a JSON array of the
 * rule's labels, followed by those of each series.
 */
async function routeSeries(input: string, options: RequestOptions): Promise<ApiResponse<RoutingResult>> {
  const startMs = performance.now();
  const [ruleLabels, ...seriesLabels]: Labels[] = JSON.parse(input);

  async function route({ __name__, ...labels }: Labels): Promise<RoutedSeries> {
    const request = {
      path: RECIPIENTS_PATH,
      params: { labels: JSON.stringify({ ...labels, ...ruleLabels }) },
    };
    return { labels, ...(await fetchApi<AlertRecipientList>(request, options)).data };
  }

  const series = await Promise.all(seriesLabels.length > 0 ? seriesLabels.map(route) : [route({})]);
  return { data: { input, series }, warnings: [], durationMs: performance.now() - startMs };
}

function describeRecipient({ receiver, integrations, chain, is_unavailable }: AlertRecipient): string {
  const channels = [...new Set(integrations), ...(chain ? [`escalation chain ${chain}`] : [])];
  return `${receiver} (${channels.join(", ")})${is_unavailable ? " if it recovers" : ""}`;
}

/** Groups the series by the names of their recipients, which are an empty string for nobody. */
function groupByRecipients(routed: readonly RoutedSeries[], externalCount: number): Map<string, Labels[]> {
  const external = externalCount > 0 ? [pluralize(externalCount, "external Alertmanager")] : [];
  const groups = new Map<string, Labels[]>();
  for (const { labels, recipients } of routed) {
    const names = [...recipients.map(describeRecipient), ...external].join(", ");
    groups.set(names, [...(groups.get(names) ?? []), labels]);
  }
  return groups;
}

/** Returns why the alerts can have other labels than the tested ones, if they can. */
function findUncertainty(labels: Labels, { query, series, isTruncated }: RecentSeries): string | undefined {
  if (!query.request) return "there is no query yet";
  if (query.error) return "the query failed";
  if (series.length === 0) return "the query returned no series in the last hour";
  if (isTruncated) return `only the first ${MAX_RECENT_SERIES} series were checked`;
  if (query.response?.warnings.length) return "the query's result may be incomplete";

  const templated = Object.keys(labels).find((name) => labels[name]?.includes("{{"));
  return templated && `the label ${templated} is a template`;
}

function describeGroups(groups: Map<string, Labels[]>, uncertainty: string | undefined): string {
  const caveat = uncertainty
    ? `Routes that match other labels cannot be checked, because ${uncertainty}.`
    : "";
  if (groups.size > 1) {
    const lines = [...groups].map(([names, series]) => {
      const example = describeLabels(series[0] ?? {});
      const subject = series.length > 1 ? `${series.length} series, such as ${example}` : example;
      return `${names || "Nobody"} for ${subject}`;
    });
    return ["Who is notified depends on the series:", ...lines, caveat].join("\n").trim();
  }

  const [names] = groups.keys();
  if (uncertainty) return `The labels that are known so far notify ${names || "nobody"}. ${caveat}`;
  if (names) return `This alert will notify ${names}.`;
  return "Nobody will be notified, because no receiver matches this alert's name and labels, or those of its series.";
}

interface AlertRecipientsProps {
  /** The rule's labels and its name, which replace the labels of a series. */
  labels: Labels;
  recent: RecentSeries;
  onAddReceiver?(): void;
}

export function AlertRecipients({ labels, recent, onAddReceiver }: AlertRecipientsProps): ReactNode {
  const input = JSON.stringify([labels, ...recent.series.map((series) => series.labels)]);
  const variant = useDebounced(input, ROUTING_DELAY_MS);
  const routed = useApi<RoutingResult>({ path: RECIPIENTS_PATH, variant }, (_, options) =>
    routeSeries(variant, options),
  );
  const external = useApi<{ activeAlertmanagers: unknown[] }>(ALERTMANAGERS_REQUEST);

  const error = routed.error ?? external.error;
  if (error) return <Notice tone="warning">Cannot tell who will be notified: {error.message}</Notice>;

  // While a request loads, the response is the previous one, which can describe other labels.
  if (routed.response?.data.input !== input || recent.query.isLoading || !external.response) {
    return (
      <div aria-busy>
        <Notice icon={BellRing}>Checking who will be notified…</Notice>
      </div>
    );
  }

  const { series } = routed.response.data;
  const groups = groupByRecipients(series, external.response.data.activeAlertmanagers.length);
  const failing = series.flatMap(({ recipients }) => recipients).find(({ is_unavailable }) => is_unavailable);
  const hasGap = groups.has("");

  return (
    <>
      {failing && (
        <Notice tone="error">
          Notifications to {failing.receiver} are failing: {failing.last_error ?? "see On-call > Receivers"}
        </Notice>
      )}
      {external.response.warnings.map((warning) => (
        <Notice key={warning} tone="error">
          Tricord {warning}.
        </Notice>
      ))}
      <Notice
        tone={hasGap ? "warning" : "neutral"}
        icon={hasGap ? undefined : BellRing}
        action={hasGap && onAddReceiver && <Button onPress={onAddReceiver}>Add receiver</Button>}
      >
        {describeGroups(groups, findUncertainty(labels, recent))}
      </Notice>
    </>
  );
}
