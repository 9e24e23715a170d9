// The period that the history and the noisy rules cover.

import { Clock } from "lucide-react";
import type { ReactElement } from "react";
import { Select } from "../../components/inputs";
import { parseDuration } from "../../lib/time";
import { useRefreshTimeMs } from "../../state/timeRange";
import { setParams, useChoiceParam } from "../../state/url";

const LABELS = { "1h": "Last hour", "24h": "Last 24 hours", "7d": "Last 7 days", "30d": "Last 30 days" };
type PeriodName = keyof typeof LABELS;
const NAMES = Object.keys(LABELS) as PeriodName[];
const OPTIONS = NAMES.map((value) => ({ value, label: LABELS[value] }));

/** Returns the selected period, and its start in Unix seconds. */
export function usePeriod(defaultName: PeriodName): { name: PeriodName; start: number } {
  const name = useChoiceParam("period", [defaultName, ...NAMES]);
  return { name, start: Math.floor((useRefreshTimeMs() - (parseDuration(name) ?? 0)) / 1000) };
}

export function PeriodSelect({ value }: { value: PeriodName }): ReactElement {
  return (
    <Select
      label="Period"
      icon={Clock}
      options={OPTIONS}
      value={value}
      onChange={(period) => setParams({ period })}
    />
  );
}
