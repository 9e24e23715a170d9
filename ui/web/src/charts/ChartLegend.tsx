// The legend of a chart: a list of names or, with columns, a sortable table. A click on a name isolates its series.

import { ArrowDown, ArrowUp } from "lucide-react";
import { type ReactElement, useMemo, useState } from "react";
import { sortRows } from "../components/DataTable";
import { Swatch } from "../components/status";
import { formatCount } from "../lib/format";
import type { ChartSeries, LegendOptions } from "./chartTypes";
import "./ChartLegend.css";

const MAX_ROWS = 200;
const NAME_HEADER = "Name";

interface ChartLegendProps extends Pick<LegendOptions, "columns" | "sort"> {
  series: readonly ChartSeries[];
  isolatedName: string | undefined;
  onToggle(name: string): void;
}

export function SeriesSwatch({ series }: { series: ChartSeries }): ReactElement {
  return (
    <span className={`series-swatch ${series.isDashed ? "dashed" : ""}`}>
      <Swatch color={series.color} />
    </span>
  );
}

export function ChartLegend(props: ChartLegendProps): ReactElement {
  const { series, columns, isolatedName, onToggle } = props;
  const [chosenSort, setChosenSort] = useState<string>();
  const sort = chosenSort ?? props.sort ?? "";
  const headers = [NAME_HEADER, ...(columns ?? [])];

  const rows = useMemo(() => {
    const sortColumns = [
      { header: NAME_HEADER, sortValue: ({ name }: ChartSeries) => name },
      ...(columns ?? []).map((header, index) => ({
        header,
        sortValue: ({ legendValues }: ChartSeries) => legendValues?.[index]?.value,
      })),
    ];
    const listed = series.filter(({ hiddenFrom }) => !hiddenFrom?.legend);
    return sortRows(listed, sortColumns, sort);
  }, [series, columns, sort]);
  const shown = rows.slice(0, MAX_ROWS);

  function renderName(item: ChartSeries, index: number): ReactElement {
    const name = item.currentName ?? item.name;
    return (
      <button
        key={index}
        type="button"
        title={item.name}
        aria-pressed={name === isolatedName}
        onClick={() => onToggle(name)}
      >
        <SeriesSwatch series={item} />
        <span className="truncate">{item.name}</span>
        {item.isOnRightAxis && <span className="chart-legend-axis">(right axis)</span>}
      </button>
    );
  }

  function renderHeader(header: string): ReactElement {
    const direction = sort === header ? "ascending" : sort === `-${header}` ? "descending" : undefined;
    return (
      <th key={header} aria-sort={direction}>
        <button
          type="button"
          onClick={() => setChosenSort(direction === "descending" ? header : `-${header}`)}
        >
          {header}
          {direction && (direction === "ascending" ? <ArrowUp /> : <ArrowDown />)}
        </button>
      </th>
    );
  }

  return (
    <div className="chart-legend">
      {headers.length === 1 ? (
        shown.map(renderName)
      ) : (
        <table>
          <thead>
            <tr>{headers.map(renderHeader)}</tr>
          </thead>
          <tbody>
            {shown.map((item, index) => (
              <tr key={index}>
                <td>{renderName(item, index)}</td>
                {item.legendValues?.map(({ text }, column) => (
                  <td key={column}>{text}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {rows.length > shown.length && <span>{formatCount(rows.length - shown.length)} more series</span>}
    </div>
  );
}
