// Table columns and cells that several tabs share.

import type { ReactElement } from "react";
import type { TableColumn } from "../../components/DataTable";
import { ShareBar } from "../../components/status";
import { formatCount, formatOptional, formatPercent, type ValueFormatter } from "../../lib/format";

/** The used fractions of a limit from which its meter is highlighted. */
const [NEAR_LIMIT_RATIO, AT_LIMIT_RATIO] = [0.8, 0.95];

export function numberColumn<Row>(
  header: string,
  value: (row: Row) => number | null | undefined,
  format: ValueFormatter = formatCount,
): TableColumn<Row> {
  return {
    header,
    width: "72px",
    isNumeric: true,
    sortValue: (row) => value(row) ?? undefined,
    render: (row) => formatOptional(value(row), format),
  };
}

/** A meter with its percentage. With `isLimit`, its color warns when the ratio approaches 1. */
export function RatioCell({ ratio, isLimit }: { ratio: number; isLimit?: boolean }): ReactElement {
  const warningColor = ratio >= AT_LIMIT_RATIO ? "--error" : "--warning-fill";
  return (
    <span className="status-ratio">
      <ShareBar
        share={Math.min(ratio, 1)}
        color={isLimit && ratio >= NEAR_LIMIT_RATIO ? warningColor : "--series-0"}
      />
      <span className="numeric">
        {ratio > 0 && ratio < 0.001 ? "<0.1%" : formatPercent(Math.round(ratio * 1000) / 1000)}
      </span>
    </span>
  );
}
