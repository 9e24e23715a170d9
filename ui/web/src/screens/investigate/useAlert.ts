// Loads an alert's rule, its state and its history, also if the alert has since resolved.

import { type Alert, alertName, findAlert, type Rule, type RulesData } from "../../api/alerts";
import { type MatrixData, rangeQueryRequest, toTimeSeries } from "../../api/series";
import { useAlerts } from "../../api/useAlerts";
import { type ApiQuery, useApi } from "../../api/useApi";
import { quote, quoteLabelName } from "../../lib/escape";
import type { Labels } from "../../lib/format";
import { labelsKey } from "../../lib/format";
import { chooseStepMs, type TimeRange, toDurationLiteral } from "../../lib/time";
import { useParam } from "../../state/url";
import { type AlertEpisode, findEpisode } from "./analysis";

const HISTORY_POINTS = 240;
/** Labels that notifications have and that the series of the alert may not have. */
const NOTIFICATION_LABELS = ["tricord_tenant", "incident", "incident_role"];

export interface AlertDetails {
  labels: Labels;
  /** The alert, if it is pending or firing now. */
  active?: Alert;
  rule?: Rule;
  episode?: AlertEpisode;
  queries: ApiQuery<unknown>[];
}

/** Several rules can have the same name, typically with different severities. */
function findRule(rules: readonly Rule[], labels: Labels): Rule | undefined {
  const key = labelsKey(labels);
  const hasLabels = (rule: Rule): boolean =>
    Object.entries(rule.labels).every(([name, value]) => value.includes("{{") || labels[name] === value);
  return (
    rules.find(({ alerts }) => alerts?.some((alert) => labelsKey(alert.labels) === key)) ??
    rules.find(hasLabels) ??
    rules[0]
  );
}

/** Returns a query for the time at which the alert became active, in Unix seconds. */
function historyQuery(labels: Labels, stepMs: number): string {
  const matchers = Object.entries(labels)
    .filter(([name]) => !NOTIFICATION_LABELS.includes(name))
    .map(([name, value]) => `${quoteLabelName(name)}=${quote(value)}`);
  return `max(max_over_time(ALERTS_FOR_STATE{${matchers.join(", ")}}[${toDurationLiteral(stepMs)}]))`;
}

export function useAlert(labels: Labels | undefined, range: TimeRange): AlertDetails | undefined {
  const alerts = useAlerts(labels !== undefined);
  const rules = useApi<RulesData>(
    labels && {
      path: "/api/v1/rules",
      params: { type: "alert", rule_name: alertName(labels), language: "true" },
    },
  );
  const stepMs = chooseStepMs(range, HISTORY_POINTS);
  const history = useApi<MatrixData>(
    labels && rangeQueryRequest("promql", historyQuery(labels, stepMs), range, stepMs),
  );
  // The link of a notification selects its own episode, even if the alert has fired again since.
  const firedMs = Number(useParam("fired"));
  if (!labels) return undefined;

  const active = findAlert(alerts.response?.data.alerts ?? [], labels);
  const points = (history.response && toTimeSeries(history.response.data)[0]?.points) ?? [];
  const untilMs = firedMs > range.startMs && firedMs < range.endMs ? firedMs : range.endMs;
  const activeMs = Date.parse(active?.activeAt ?? "");
  return {
    labels,
    active,
    rule: findRule(
      rules.response?.data.groups.flatMap((group) => group.rules) ?? [],
      active?.labels ?? labels,
    ),
    episode: findEpisode(activeMs, points, untilMs),
    queries: [alerts, rules, history],
  };
}
