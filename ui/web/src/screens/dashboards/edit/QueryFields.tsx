// The queries of the panel form.

import { Plus, Trash2 } from "lucide-react";
import type { ReactElement } from "react";
import { LANGUAGE_NAMES } from "../../../api/series";
import { Button, IconButton, Toggle } from "../../../components/Button";
import { Select, TextField } from "../../../components/inputs";
import { QueryField } from "../../../editor/QueryField";
import { QueryBuilder } from "../../metrics/QueryBuilder";
import type { DashboardJson, FieldOverride, PanelJson, Target } from "../model/schema";
import { DATA_SOURCES, type TargetLanguage, targetType } from "../model/targets";
import { UnitField } from "./fields";
import { AUTO_LEGEND, REF_IDS } from "./fromRequest";

const LANGUAGES = Object.keys(DATA_SOURCES) as TargetLanguage[];
const FORMAT_OPTIONS = [
  { value: "time_series", label: "Time series" },
  { value: "table", label: "Table" },
  { value: "heatmap", label: "Histogram buckets" },
];
const AXIS_PROPERTY = "custom.axisPlacement";

interface QueryFieldsProps {
  panel: PanelJson;
  dashboard: DashboardJson;
  onChange(change: PanelJson): void;
}

function isQueryOverride({ matcher }: FieldOverride, refId: string | undefined): boolean {
  return matcher.id === "byFrameRefID" && matcher.options === refId;
}

export function QueryFields(props: QueryFieldsProps): ReactElement {
  const { panel, onChange } = props;
  const targets = panel.targets ?? [];
  const freeRefId = REF_IDS.find((id) => !targets.some(({ refId }) => refId === id));
  const added = { refId: freeRefId, datasource: targets[0]?.datasource, legendFormat: AUTO_LEGEND };

  return (
    <>
      {targets.map((target, index) => (
        <TargetFields key={index} {...props} {...{ target, index }} />
      ))}
      <div className="row">
        <Button
          icon={Plus}
          isDisabled={!freeRefId}
          onPress={() => onChange({ targets: [...targets, added] })}
        >
          Add query
        </Button>
      </div>
    </>
  );
}

function TargetFields(props: QueryFieldsProps & { target: Target; index: number }): ReactElement {
  const { panel, dashboard, target, index, onChange } = props;
  const { targets = [], fieldConfig } = panel;
  const type = targetType(target, panel, dashboard);
  const language = LANGUAGES.find((name) => DATA_SOURCES[name].type === type) ?? "promql";
  const { field } = DATA_SOURCES[language];
  const query = target[field] ?? "";
  const name = target.refId ?? index + 1;

  const update = (change: Target): void =>
    onChange({ targets: targets.with(index, { ...target, ...change }) });
  const setQuery = (text: string): void => update({ [field]: text });

  function setInstant(instant: boolean): void {
    const queryType = instant ? "instant" : "range";
    update({ instant, range: !instant, ...(language === "logql" && { queryType }) });
  }

  // The next query with this ID must not inherit the axis and the unit.
  function remove(): void {
    const overrides = fieldConfig?.overrides?.filter((override) => !isQueryOverride(override, target.refId));
    onChange({ targets: targets.toSpliced(index, 1), fieldConfig: { ...fieldConfig, overrides } });
  }

  return (
    <div className="panel-form-query">
      <div className="row wrap">
        <strong>Query {name}</strong>
        <Select
          label="Language"
          options={LANGUAGES.map((value) => ({ value, label: LANGUAGE_NAMES[value] }))}
          value={language}
          onChange={(value) => update({ datasource: { type: DATA_SOURCES[value].type } })}
        />
        {language === "promql" && <QueryBuilder query={query} onChange={setQuery} />}
        <span className="fill" />
        <IconButton icon={Trash2} label={`Remove query ${name}`} onPress={remove} />
      </div>
      <div className="editor">
        <QueryField
          language={language}
          label={`Query ${name}`}
          placeholder="Start typing for suggestions"
          value={query}
          isTemplate={/\$[\w{]|\[\[/.test(query)}
          onChange={setQuery}
        />
      </div>
      <div className="row wrap dashboard-fields">
        <TextField
          label="Name in the legend"
          placeholder="{{instance}}"
          value={target.legendFormat === AUTO_LEGEND ? "" : (target.legendFormat ?? "")}
          onChange={(legendFormat) => update({ legendFormat: legendFormat || AUTO_LEGEND })}
        />
        {panel.type === "timeseries" && target.refId && (
          <AxisFields {...{ panel, onChange }} refId={target.refId} />
        )}
        <Select
          label="Format"
          options={FORMAT_OPTIONS}
          value={target.format || "time_series"}
          onChange={(format) => update({ format })}
        />
        <Toggle isSelected={!!target.instant || target.queryType === "instant"} onChange={setInstant}>
          Instant
        </Toggle>
      </div>
    </div>
  );
}

/** Moves the series of one query to the right axis, with a unit of their own. Both are overrides, as in Grafana. */
function AxisFields({
  panel,
  refId,
  onChange,
}: Omit<QueryFieldsProps, "dashboard"> & { refId: string }): ReactElement {
  const { defaults, overrides = [] } = panel.fieldConfig ?? {};
  const own = overrides.find((override) => isQueryOverride(override, refId));
  const read = (name: string): unknown => own?.properties?.find(({ id }) => id === name)?.value;
  const unit = read("unit") as string | undefined;
  const isRight = read(AXIS_PROPERTY) === "right" || (unit !== undefined && unit !== defaults?.unit);

  /** Sets properties, or removes those that are undefined. */
  function setProperties(values: Record<string, string | undefined>): void {
    const kept = own?.properties?.filter(({ id }) => !(id in values)) ?? [];
    const added = Object.entries(values).flatMap(([id, value]) => (value === undefined ? [] : { id, value }));
    const changed = { matcher: { id: "byFrameRefID", options: refId }, properties: [...kept, ...added] };
    const all = own ? overrides.with(overrides.indexOf(own), changed) : [...overrides, changed];
    onChange({
      fieldConfig: { ...panel.fieldConfig, overrides: all.filter(({ properties }) => properties?.length) },
    });
  }

  return (
    <>
      {isRight && (
        <UnitField
          label="Right axis unit"
          value={unit ?? defaults?.unit}
          onChange={(unit) => setProperties({ unit })}
        />
      )}
      <Toggle
        isSelected={isRight}
        onChange={(isOn) => setProperties({ [AXIS_PROPERTY]: isOn ? "right" : undefined, unit: undefined })}
      >
        Right axis
      </Toggle>
    </>
  );
}
