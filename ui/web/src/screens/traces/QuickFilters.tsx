// Controls that show and edit the common conditions of the visible query.

import { CircleAlert } from "lucide-react";
import type { ReactElement } from "react";
import { useServices } from "../../api/catalog";
import { secondsParams } from "../../api/series";
import { useApi } from "../../api/useApi";
import { Toggle } from "../../components/Button";
import { Select, type SelectOption } from "../../components/inputs";
import { quote } from "../../lib/escape";
import { unquote } from "../../query/tokens";
import { useTimeRange } from "../../state/timeRange";
import { ERROR_CONDITION, readQuickFilter, setQuickFilter } from "./spanQuery";

/** The list is not virtualized. The query editor can select any other operation. */
const MAX_OPERATIONS = 500;
const MIN_DURATIONS = ["1ms", "10ms", "50ms", "100ms", "250ms", "500ms", "1s", "2s", "5s", "10s"];

interface QuickFiltersProps {
  query: string;
  onChange(query: string): void;
}

/** Returns the options for `values` and for the query's own value, after the option without a filter. */
function toOptions(
  allLabel: string,
  values: readonly string[],
  current: string,
  toLabel = (value: string): string => value,
): SelectOption<string>[] {
  const distinct = [...new Set([...values, current])].filter(Boolean);
  return [{ value: "", label: allLabel }, ...distinct.map((value) => ({ value, label: toLabel(value) }))];
}

export function QuickFilters({ query, onChange }: QuickFiltersProps): ReactElement {
  const range = useTimeRange();
  const service = unquote(readQuickFilter(query, "service"));
  const operation = unquote(readQuickFilter(query, "operation"));
  const minDuration = readQuickFilter(query, "minDuration");
  const serviceCondition = (name: string): string => name && `resource.service.name = ${quote(name)}`;
  const catalog = useServices(range).response?.data.services ?? [];
  const services = catalog.filter(({ signals }) => signals.includes("traces")).map(({ service }) => service);
  const names = useApi<{ tagValues: { value: string }[] }>({
    path: "/tempo/api/v2/search/tag/name/values",
    params: { q: `{${serviceCondition(service)}}`, ...secondsParams(range), limit: MAX_OPERATIONS },
  });
  const operations = names.response?.data.tagValues.map(({ value }) => value) ?? [];
  return (
    <>
      <Select
        label="Service"
        options={toOptions("All services", services.sort(), service)}
        value={service}
        // An operation belongs to its service.
        onChange={(name) =>
          onChange(
            setQuickFilter(
              service ? setQuickFilter(query, "operation") : query,
              "service",
              serviceCondition(name),
            ),
          )
        }
      />
      <Select
        label="Operation"
        options={toOptions("All operations", operations.sort(), operation)}
        value={operation}
        onChange={(name) => onChange(setQuickFilter(query, "operation", name && `name = ${quote(name)}`))}
      />
      <Select
        label="Minimum duration"
        options={toOptions("Any duration", MIN_DURATIONS, minDuration, (value) => `Longer than ${value}`)}
        value={minDuration}
        onChange={(value) => onChange(setQuickFilter(query, "minDuration", value && `duration > ${value}`))}
      />
      <Toggle
        icon={CircleAlert}
        isSelected={readQuickFilter(query, "errors") !== ""}
        onChange={(isOn) => onChange(setQuickFilter(query, "errors", isOn ? ERROR_CONDITION : ""))}
      >
        Errors only
      </Toggle>
    </>
  );
}
