// The panels that show one value per series: stat, gauge, bar gauge and pie chart.

import { Fragment, type ReactElement, type ReactNode } from "react";
import { CHARACTER_WIDTH } from "../../../charts/axes";
import { Sparkline } from "../../../charts/Sparkline";
import { ShareBar, Swatch } from "../../../components/status";
import { cssColor, seriesColor } from "../../../lib/colors";
import { formatCount, formatPercent } from "../../../lib/format";
import { clamp } from "../../../lib/numbers";
import { ValueLink } from "../DashboardLinks";
import { displayNoData, type PanelValue, toPanelValues } from "../data/values";
import type { PanelJson } from "../model/schema";
import type { ViewProps } from "./viewProps";

const MAX_VALUES = 200;
const NAME_HEIGHT = 16;
const MIN_TILE_HEIGHT = 18;
/** The width of a character as a fraction of the font size. */
const CHARACTER_RATIO = 0.62;
const PIE_ROW_HEIGHT = 18;
/** The width of a legend row's swatch, share and gaps. */
const PIE_LEGEND_PADDING = 90;
const GAUGE_ARC = "M15.4,70A40,40 0 1 1 84.6,70";

export function NoData({ panel }: { panel: PanelJson }): ReactElement {
  const { text, color } = displayNoData(panel);
  return (
    <p className="dashboard-empty" style={{ color: color && cssColor(color) }}>
      {text}
    </p>
  );
}

function Linked({ value, children }: { value: PanelValue; children: ReactNode }): ReactElement {
  return <ValueLink links={value.field.getLinks?.(value.cell, value.text, value.row)}>{children}</ValueLink>;
}

/** Reduces the frames, and limits the number of values that `children` renders. */
function Values({
  view,
  children,
}: {
  view: ViewProps;
  children(values: PanelValue[], all: PanelValue[]): ReactNode;
}): ReactElement {
  const values = toPanelValues(view.frames, view.panel, view.timeZone);
  if (values.length === 0) return <NoData panel={view.panel} />;
  return (
    <>
      {children(values.slice(0, MAX_VALUES), values)}
      {values.length > MAX_VALUES && (
        <p className="secondary">{formatCount(values.length - MAX_VALUES)} more values</p>
      )}
    </>
  );
}

interface TilesProps {
  view: ViewProps;
  /** The preferred ratio of a tile's width to its height. */
  aspect: number;
  children(value: PanelValue, width: number, height: number): ReactNode;
}

/** Fills the panel with one tile per value. */
function Tiles({ view, aspect, children }: TilesProps): ReactElement {
  const { size, panel } = view;
  const { textMode = "auto" } = panel.options ?? {};
  function renderTiles(values: PanelValue[]): ReactElement {
    const wanted = Math.round(Math.sqrt((values.length * size.width) / (aspect * size.height || 1)));
    const rows = Math.ceil(values.length / clamp(wanted, 1, values.length));
    const columns = Math.ceil(values.length / rows);
    const isNamed = values.length > 1 || !!values[0]?.field.config?.displayName;
    const hasNames = textMode === "value_and_name" || (textMode === "auto" && isNamed);
    const height = Math.max(MIN_TILE_HEIGHT, Math.floor(size.height / rows) - (hasNames ? NAME_HEIGHT : 0));
    return (
      <div className="dashboard-tiles" style={{ gridTemplateColumns: `repeat(${columns}, minmax(0, 1fr))` }}>
        {values.map((value, index) => (
          <div key={index} title={value.name}>
            {hasNames && <div className="secondary truncate">{value.name}</div>}
            <Linked value={value}>{children(value, size.width / columns, height)}</Linked>
          </div>
        ))}
      </div>
    );
  }
  return <Values view={view}>{renderTiles}</Values>;
}

export function StatView(view: ViewProps): ReactElement {
  const { textMode, colorMode, graphMode = "area" } = view.panel.options ?? {};
  function renderStat(value: PanelValue, width: number, height: number): ReactElement {
    const text = textMode === "name" ? value.name : value.text;
    const fontSize = clamp(Math.min(0.7 * height, (width - 4) / (CHARACTER_RATIO * text.length)), 11, 44);
    const color = colorMode === "none" ? undefined : value.color;
    const hasGraph = graphMode === "area" && value.points.length > 1 && height > 48;
    return (
      <div className="dashboard-stat" style={{ height }}>
        <strong className="truncate" style={{ fontSize, color: color && cssColor(color) }}>
          {text}
        </strong>
        {hasGraph && (
          <Sparkline
            points={value.points}
            range={view.range}
            stepMs={view.stepMs}
            color={color}
            height={Math.floor(height / 4)}
          />
        )}
      </div>
    );
  }
  return (
    <Tiles view={view} aspect={2.5}>
      {renderStat}
    </Tiles>
  );
}

export function GaugeView(view: ViewProps): ReactElement {
  function renderGauge(
    { text, color = "--series-0", fraction }: PanelValue,
    _width: number,
    height: number,
  ): ReactElement {
    return (
      <svg className="dashboard-gauge" viewBox="0 3 100 74" style={{ height }} role="img" aria-label={text}>
        <path d={GAUGE_ARC} stroke={cssColor("--hover")} />
        <path d={GAUGE_ARC} stroke={cssColor(color)} pathLength={1} strokeDasharray={`${fraction} 1`} />
        <text x={50} y={56} fontSize={Math.min(18, 62 / (CHARACTER_RATIO * text.length))}>
          {text}
        </text>
      </svg>
    );
  }
  return (
    <Tiles view={view} aspect={1.3}>
      {renderGauge}
    </Tiles>
  );
}

export function BarGaugeView(view: ViewProps): ReactElement {
  const renderBar = (value: PanelValue, index: number): ReactElement => (
    <div key={index}>
      <span className="secondary truncate" title={value.name}>
        <Linked value={value}>{value.name}</Linked>
      </span>
      <ShareBar share={value.fraction} color={value.color ?? "--series-0"} />
      <strong>{value.text}</strong>
    </div>
  );
  return (
    <Values view={view}>{(values) => <div className="dashboard-bars">{values.map(renderBar)}</div>}</Values>
  );
}

export function PieView(view: ViewProps): ReactElement {
  function renderPie(values: PanelValue[], all: PanelValue[]): ReactElement {
    const amountOf = ({ cell }: PanelValue): number => Math.max(0, Number(cell) || 0);
    const total = all.reduce((sum, value) => sum + amountOf(value), 0) || 1;
    let end = 0;
    const slices = values.map((value, index) => {
      const share = amountOf(value) / total;
      const color = (value.field.config?.color?.mode === "fixed" && value.color) || seriesColor(index);
      end += share;
      return { ...value, index, share, color, stop: `${cssColor(color)} 0 ${end}turn` };
    });
    const background = `conic-gradient(${slices.map(({ stop }) => stop).join()}, var(--hover) 0)`;

    const { width, height } = view.size;
    const rowLength = Math.max(...slices.map(({ name, text }) => name.length + text.length));
    const widthBeside = width - rowLength * CHARACTER_WIDTH - PIE_LEGEND_PADDING;
    const heightAbove = height - Math.min(0.6 * height, slices.length * PIE_ROW_HEIGHT + 4);
    const isStacked = widthBeside < heightAbove;
    const diameter = Math.min(width, height, Math.max(widthBeside, heightAbove));
    return (
      <div className={`dashboard-pie ${isStacked ? "stacked" : ""}`}>
        <div style={{ background, width: diameter }} />
        <div style={{ lineHeight: `${PIE_ROW_HEIGHT}px` }}>
          {slices.map((slice) => (
            <Fragment key={slice.index}>
              <Swatch color={slice.color} />
              <span className="truncate" title={slice.name}>
                <Linked value={slice}>{slice.name}</Linked>
              </span>
              <span>{slice.text}</span>
              <span className="secondary">{formatPercent(slice.share)}</span>
            </Fragment>
          ))}
        </div>
      </div>
    );
  }
  return <Values view={view}>{renderPie}</Values>;
}
