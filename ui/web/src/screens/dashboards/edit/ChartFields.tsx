// The options of a time series panel for its style, its scale and its legend.

import type { ReactElement } from "react";
import { Toggle } from "../../../components/Button";
import { SelectField } from "../../../components/inputs";
import type { FieldConfig, PanelJson, PanelOptions } from "../model/schema";
import { legendColumns } from "../panels/chartSeries";
import { toNamedOptions } from "./fields";

export const CALCULATIONS = { lastNotNull: "Last", min: "Min", mean: "Mean", max: "Max", sum: "Total" };
const STACK_OPACITY = 30;

interface ChartFieldsProps {
  panel: PanelJson;
  onChange(change: PanelJson): void;
}

export function ChartFields({ panel, onChange }: ChartFieldsProps): ReactElement {
  const defaults = panel.fieldConfig?.defaults;
  const custom = defaults?.custom ?? {};

  function update(change: FieldConfig["custom"]): void {
    onChange({
      fieldConfig: { ...panel.fieldConfig, defaults: { ...defaults, custom: { ...custom, ...change } } },
    });
  }

  // Stacked lines without areas would look like lines that are not stacked.
  function setStacking(mode: string): void {
    const fillOpacity = mode === "none" ? custom.fillOpacity : custom.fillOpacity || STACK_OPACITY;
    update({ stacking: { ...custom.stacking, mode }, fillOpacity });
  }

  return (
    <>
      <div className="panel-form-grid">
        <SelectField
          label="Style"
          options={toNamedOptions({ line: "Lines", bars: "Bars" })}
          value={custom.drawStyle ?? "line"}
          onChange={(drawStyle) => update({ drawStyle })}
        />
        <SelectField
          label="Stacking"
          options={toNamedOptions({ none: "Off", normal: "Stacked", percent: "100%" })}
          value={custom.stacking?.mode ?? "none"}
          onChange={setStacking}
        />
        <SelectField
          label="Scale"
          options={toNamedOptions({ linear: "Linear", log: "Logarithmic" })}
          value={custom.scaleDistribution?.type ?? "linear"}
          onChange={(type) => update({ scaleDistribution: type === "log" ? { type, log: 10 } : { type } })}
        />
      </div>
      <LegendFields {...{ panel, onChange }} />
    </>
  );
}

function LegendFields({ panel, onChange }: ChartFieldsProps): ReactElement {
  const legend = panel.options?.legend ?? {};
  const { showLegend = true, displayMode, placement = "bottom", calcs = [], sortBy = "" } = legend;
  const sortChoices = Object.fromEntries(legendColumns(panel).map(({ label, header }) => [label, header]));

  function update(change: PanelOptions["legend"]): void {
    const changed = { ...legend, ...change };
    onChange({
      options: {
        ...panel.options,
        legend: { ...changed, displayMode: changed.calcs?.length ? "table" : "list" },
      },
    });
  }

  const isShown = showLegend && displayMode !== "hidden";
  return (
    <>
      <div className="panel-form-grid">
        <SelectField
          label="Legend"
          options={toNamedOptions({ bottom: "Below", right: "On the right", hidden: "Hidden" })}
          value={isShown ? placement : "hidden"}
          onChange={(value) =>
            update(value === "hidden" ? { showLegend: false } : { showLegend: true, placement: value })
          }
        />
        {isShown && (
          <SelectField
            label="Sort by"
            options={toNamedOptions({ "": "Query order", Name: "Name", ...sortChoices })}
            value={sortBy}
            onChange={(value) => update({ sortBy: value || undefined, sortDesc: value !== "Name" })}
          />
        )}
      </div>
      {isShown && (
        <div className="text-field">
          <span className="secondary">Values in the legend</span>
          <div className="row wrap">
            {Object.entries(CALCULATIONS).map(([id, name]) => (
              <Toggle
                key={id}
                isSelected={calcs.includes(id)}
                onChange={(isOn) =>
                  update({ calcs: isOn ? [...calcs, id] : calcs.filter((other) => other !== id) })
                }
              >
                {name}
              </Toggle>
            ))}
          </div>
        </div>
      )}
    </>
  );
}
