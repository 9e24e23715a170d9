// The functions of a profile with their own and their total values.

import { type ReactElement, useMemo } from "react";
import type { FlameGraphData, ProfileFunction } from "../../api/generated";
import { unitFormatter } from "../../api/profiles";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { ExternalLink } from "../../components/Link";
import { clip, formatPercent } from "../../lib/format";
import { MAX_NAME_LENGTH } from "./FlameGraph";
import { formatShareChange, shareChange, toShare } from "./flameTree";
import type { SourceLookup } from "./useSourceLinks";

interface FunctionTableProps {
  data: FlameGraphData;
  functions: readonly ProfileFunction[];
  findSource: SourceLookup;
  selected: ProfileFunction | undefined;
  onSelect(profiled: ProfileFunction): void;
}

export function functionKey({ name, file }: ProfileFunction): string {
  return JSON.stringify([name, file]);
}

function selfChange(data: FlameGraphData, { self, baseline_self }: ProfileFunction): number {
  return shareChange(data, self, baseline_self);
}

function createColumns(data: FlameGraphData, findSource: SourceLookup): TableColumn<ProfileFunction>[] {
  const numeric = (
    header: string,
    sortValue: (row: ProfileFunction) => number,
    format = unitFormatter(data.unit),
  ): TableColumn<ProfileFunction> => {
    return { header, width: "64px", isNumeric: true, sortValue, render: (row) => format(sortValue(row)) };
  };
  const name: TableColumn<ProfileFunction> = {
    header: "Function",
    width: "minmax(96px, 1fr)",
    sortValue: (row) => row.name,
    render: (row) => <FunctionName profiled={row} findSource={findSource} />,
  };
  const share = numeric("Self %", (row) => toShare(row.self, data.total), formatPercent);
  if (data.baseline_total === undefined) {
    return [name, numeric("Self", (row) => row.self), share, numeric("Total", (row) => row.total)];
  }
  // The periods may differ in length, so only their shares are comparable.
  const baseline = numeric(
    "Baseline",
    (row) => toShare(row.baseline_self, data.baseline_total),
    formatPercent,
  );
  const change = numeric("Change", (row) => selfChange(data, row), formatShareChange);
  return [name, share, baseline, change];
}

function FunctionName(props: { profiled: ProfileFunction; findSource: SourceLookup }): ReactElement {
  const { profiled, findSource } = props;
  const [name, source] = [clip(profiled.name, MAX_NAME_LENGTH), findSource(profiled)];
  return (
    <span className="row profiles-function" title={`${name}\n${clip(profiled.file, MAX_NAME_LENGTH)}`.trim()}>
      <span className="mono truncate">{name}</span>
      {source && (
        <ExternalLink url={source.url}>
          <span className="visually-hidden">{`Source: ${source.path}:${source.line}`}</span>
        </ExternalLink>
      )}
    </span>
  );
}

/** Lists the functions by descending self value, or in a diff by the size of their share's change. */
export function FunctionTable({
  data,
  functions,
  findSource,
  selected,
  onSelect,
}: FunctionTableProps): ReactElement {
  const columns = useMemo(() => createColumns(data, findSource), [data, findSource]);
  const rows = useMemo(
    () =>
      functions.toSorted((first, second) => {
        const [a, b] = [selfChange(data, first), selfChange(data, second)];
        return Math.abs(b) - Math.abs(a) || b - a || second.total - first.total;
      }),
    [data, functions],
  );
  return (
    <DataTable
      label="Top functions"
      {...{ columns, rows }}
      rowKey={functionKey}
      sortParam="sort"
      onRowAction={onSelect}
      isRowSelected={(row) => row === selected}
    />
  );
}
