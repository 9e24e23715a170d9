// Breaks down a PromQL query by one of the labels of its metric.

import { ChevronDown } from "lucide-react";
import type { ReactElement } from "react";
import { secondsParams } from "../../api/series";
import { useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { PopoverDialog } from "../../components/Overlay";
import { QueryResult } from "../../components/Panel";
import { findSelectors, groupBy } from "../../query/promql";
import { useTimeRange } from "../../state/timeRange";

const MAX_LABELS = 200;

export function GroupByMenu({
  query,
  onChange,
}: {
  query: string;
  onChange(query: string): void;
}): ReactElement {
  const selector = findSelectors(query)[0]?.text ?? "";
  const trigger = (
    <Button isDisabled={!selector}>
      Group by
      <ChevronDown />
    </Button>
  );
  return (
    <PopoverDialog label="Group by" trigger={trigger}>
      {(close) => (
        <LabelList
          selector={selector}
          onSelect={(label) => {
            close();
            onChange(groupBy(query, label));
          }}
        />
      )}
    </PopoverDialog>
  );
}

function LabelList({
  selector,
  onSelect,
}: {
  selector: string;
  onSelect(label: string): void;
}): ReactElement {
  const params = { "match[]": selector, ...secondsParams(useTimeRange()), limit: MAX_LABELS };
  return (
    <QueryResult query={useApi<string[]>({ path: "/api/v1/labels", params })}>
      {(names) => {
        const labels = names.filter((name) => name !== "__name__" && name !== "le");
        return (
          <div className="choice-list">
            {labels.length === 0 && <span className="secondary">The metric has no labels.</span>}
            {labels.map((label) => (
              <Button key={label} variant="quiet" onPress={() => onSelect(label)}>
                <code className="truncate">{label}</code>
              </Button>
            ))}
          </div>
        );
      }}
    </QueryResult>
  );
}
