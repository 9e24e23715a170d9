// Filters alerts and rules. Their search text is prepared once, so that a keystroke only scans strings.

import { type Alert, compareAlerts, type Rule, type RulesData } from "../../api/alerts";
import type { Labels } from "../../lib/format";
import { labelsKey } from "../../lib/format";

export const STATE_FILTERS = ["all", "firing", "pending", "error"] as const;
export type StateFilter = (typeof STATE_FILTERS)[number];

interface FilterableRow {
  key: string;
  searchText: string;
  state?: string;
  health?: string;
}

export type AlertRow = Alert & FilterableRow;
export type RuleRow = Rule &
  FilterableRow & {
    group: string;
    file: string;
    /** The position in the group. */
    index: number;
  };

function toSearchText(labels: Labels, texts: readonly (string | undefined)[]): string {
  const pairs = Object.entries(labels).map(([name, value]) => `${name}=${value}`);
  return [...pairs, ...texts].join("\n").toLowerCase();
}

export function toAlertRows(alerts: readonly Alert[]): AlertRow[] {
  return alerts.toSorted(compareAlerts).map((alert, index) => ({
    ...alert,
    // Two rules can produce alerts with the same labels.
    key: `${index}${labelsKey(alert.labels)}`,
    searchText: toSearchText(alert.labels, [
      ...Object.values(alert.annotations),
      alert.service?.service,
      alert.incident?.id,
    ]),
  }));
}

function urgency({ health, state }: Rule): number {
  return health === "err" ? 3 : state === "firing" ? 2 : state === "pending" ? 1 : 0;
}

/** Lists the rules that fail, fire or are pending first, and the others in the order of their files. */
export function toRuleRows(groups: RulesData["groups"]): RuleRow[] {
  const rows = groups.flatMap(({ name: group, file, rules }) =>
    rules.map((rule, index) => ({
      ...rule,
      // Only alerting and recording rules always have labels.
      labels: rule.labels ?? {},
      group,
      file,
      index,
      key: JSON.stringify([file, group, index]),
      searchText: toSearchText(rule.labels ?? {}, [rule.name, group, file, rule.query, rule.lastError]),
    })),
  );
  return rows.sort((a, b) => urgency(b) - urgency(a));
}

/** Returns the rows that are in `state` and contain every word of `text`. */
export function filterRows<Row extends FilterableRow>(
  rows: readonly Row[],
  text: string,
  state: StateFilter,
): Row[] {
  const words = text.toLowerCase().split(/\s+/);
  return rows.filter(
    (row) =>
      (state === "all" || (state === "error" ? row.health === "err" : row.state === state)) &&
      words.every((word) => row.searchText.includes(word)),
  );
}
