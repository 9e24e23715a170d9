// Edits the title, type, queries, unit and thresholds of a panel, with a preview.

import { Plus, Trash2 } from "lucide-react";
import { type ReactElement, useState } from "react";
import { LANGUAGE_NAMES } from "../../../api/series";
import { Button, IconButton, Toggle } from "../../../components/Button";
import { Select, TextField } from "../../../components/inputs";
import { useDebounced } from "../../../lib/useDebounced";
import { DashboardPanel } from "../DashboardPanel";
import { UNIT_NAMES } from "../data/units";
import { upgradePanel } from "../model/legacy";
import type { FieldConfig, PanelJson, Target, ThresholdStep } from "../model/schema";
import { DATA_SOURCES, type TargetLanguage, targetType } from "../model/targets";
import { VIEWS } from "../panels/registry";
import type { DashboardContext } from "../useDashboardContext";
import { EditDialog, toOptions } from "./EditDialog";

const PREVIEW_DELAY_MS = 700;
const LANGUAGES = Object.keys(DATA_SOURCES) as TargetLanguage[];
const TYPE_OPTIONS = toOptions([...Object.keys(VIEWS), "text"]);
const COLOR_OPTIONS = toOptions(["green", "yellow", "orange", "red", "blue", "purple", "text"]);
const FORMAT_OPTIONS = [
  { value: "time_series", label: "Time series" },
  { value: "table", label: "Table" },
  { value: "heatmap", label: "Histogram buckets" },
];

interface PanelFormProps {
  json: PanelJson;
  context: DashboardContext;
  onApply(panel: PanelJson): void;
  onClose(): void;
}

export function PanelForm({ json, context, onApply, onClose }: PanelFormProps): ReactElement {
  const [panel, setPanel] = useState(() => upgradePanel(json));
  const preview = useDebounced(panel, PREVIEW_DELAY_MS);
  const update = (change: PanelJson): void => setPanel({ ...panel, ...change });
  const { type = "", options } = panel;
  const isRow = type === "row";

  return (
    <EditDialog title={isRow ? "Row" : "Panel"} onApply={() => onApply(panel)} onClose={onClose}>
      {!isRow && (
        <div className="dashboard-preview">
          <DashboardPanel
            id="preview"
            json={preview}
            variables={context.variables}
            context={context}
            actions={false}
          />
        </div>
      )}
      <div className="row wrap dashboard-fields">
        <TextField
          label="Title"
          autoFocus
          value={panel.title ?? ""}
          onChange={(title) => update({ title })}
        />
        <TextField
          label="Repeat for variable"
          suggestions={[...context.variables.keys()]}
          value={panel.repeat ?? ""}
          onChange={(repeat) => update({ repeat })}
        />
        {isRow ? (
          <Toggle isSelected={!!panel.collapsed} onChange={(collapsed) => update({ collapsed })}>
            Collapsed
          </Toggle>
        ) : (
          <Select
            label="Panel type"
            options={TYPE_OPTIONS}
            value={type}
            onChange={(type) => update({ type })}
          />
        )}
      </div>
      {type === "text" && (
        <TextField
          label="Markdown"
          rows={8}
          value={options?.content ?? ""}
          onChange={(content) => update({ options: { ...options, content } })}
        />
      )}
      {!isRow && type !== "text" && (
        <>
          <QueryFields panel={panel} context={context} onChange={(targets) => update({ targets })} />
          <DisplayFields
            config={panel.fieldConfig?.defaults ?? {}}
            onChange={(defaults) => update({ fieldConfig: { ...panel.fieldConfig, defaults } })}
          />
        </>
      )}
    </EditDialog>
  );
}

function QueryFields({
  panel,
  context,
  onChange,
}: {
  panel: PanelJson;
  context: DashboardContext;
  onChange(targets: Target[]): void;
}): ReactElement {
  const targets = panel.targets ?? [];
  const freeRefId = [..."ABCDEFGHIJKLMNOPQRSTUVWXYZ"].find(
    (id) => !targets.some(({ refId }) => refId === id),
  );

  function renderTarget(target: Target, index: number): ReactElement {
    const update = (change: Target): void => onChange(targets.with(index, { ...target, ...change }));
    const type = targetType(target, panel, context.dashboard);
    const language = LANGUAGES.find((name) => DATA_SOURCES[name].type === type) ?? "promql";
    const { field } = DATA_SOURCES[language];
    const name = target.refId ?? index + 1;
    return (
      <div key={index} className="section">
        <TextField
          label={`Query ${name}`}
          rows={2}
          value={target[field] ?? ""}
          onChange={(text) => update({ [field]: text })}
        />
        <div className="row wrap dashboard-fields">
          <TextField
            label="Legend"
            placeholder="{{instance}}"
            value={target.legendFormat ?? ""}
            onChange={(legendFormat) => update({ legendFormat })}
          />
          <Select
            label="Language"
            options={LANGUAGES.map((value) => ({ value, label: LANGUAGE_NAMES[value] }))}
            value={language}
            onChange={(value) => update({ datasource: { type: DATA_SOURCES[value].type } })}
          />
          <Select
            label="Format"
            options={FORMAT_OPTIONS}
            value={target.format || "time_series"}
            onChange={(format) => update({ format })}
          />
          <Toggle
            isSelected={!!target.instant || target.queryType === "instant"}
            onChange={(instant) =>
              update({
                instant,
                range: !instant,
                ...(language === "logql" && { queryType: instant ? "instant" : "range" }),
              })
            }
          >
            Instant
          </Toggle>
          <IconButton
            icon={Trash2}
            label={`Remove query ${name}`}
            onPress={() => onChange(targets.toSpliced(index, 1))}
          />
        </div>
      </div>
    );
  }

  return (
    <>
      {targets.map(renderTarget)}
      <div className="row">
        <Button
          icon={Plus}
          isDisabled={!freeRefId}
          onPress={() => onChange([...targets, { refId: freeRefId, datasource: targets[0]?.datasource }])}
        >
          Add query
        </Button>
      </div>
    </>
  );
}

/** Keeps the typed text, because `1.` and `-` are not yet numbers. */
function NumberField(props: {
  label: string;
  value?: number | null;
  onChange(value?: number): void;
}): ReactElement {
  const { label, value, onChange } = props;
  const parse = (text: string): number | undefined =>
    Number.isFinite(Number(text)) && text.trim() ? Number(text) : undefined;
  const [draft, setDraft] = useState("");
  function change(text: string): void {
    setDraft(text);
    onChange(parse(text));
  }
  const text = parse(draft) === (value ?? undefined) ? draft : String(value ?? "");
  return (
    <TextField
      label={label}
      value={text}
      validate={() => (text && parse(text) === undefined ? "Enter a number." : null)}
      onChange={change}
    />
  );
}

function DisplayFields({
  config,
  onChange,
}: {
  config: FieldConfig;
  onChange(config: FieldConfig): void;
}): ReactElement {
  const update = (change: FieldConfig): void => onChange({ ...config, ...change });
  const steps = config.thresholds?.steps ?? [];

  function setSteps(changed: ThresholdStep[]): void {
    // A chart only draws thresholds if it has a style for them.
    const isFirst = steps.length < 2 && changed.length > 1;
    const custom = isFirst ? { ...config.custom, thresholdsStyle: { mode: "line" } } : config.custom;
    update({ custom, thresholds: { mode: "absolute", ...config.thresholds, steps: changed } });
  }
  function addStep(): void {
    const base = steps.length > 0 ? steps : [{ value: null, color: "green" }];
    setSteps([...base, { value: (base.at(-1)?.value ?? 70) + 10, color: "red" }]);
  }

  return (
    <>
      <div className="row wrap dashboard-fields">
        <TextField
          label="Unit"
          suggestions={UNIT_NAMES}
          value={config.unit ?? ""}
          onChange={(unit) => update({ unit })}
        />
        <NumberField label="Decimals" value={config.decimals} onChange={(decimals) => update({ decimals })} />
        <NumberField label="Minimum" value={config.min} onChange={(min) => update({ min })} />
        <NumberField label="Maximum" value={config.max} onChange={(max) => update({ max })} />
      </div>
      {steps.map((step, index) => (
        <div key={index} className="row dashboard-fields">
          {index === 0 ? (
            <span className="fill secondary">Color below the thresholds</span>
          ) : (
            <NumberField
              label={`Threshold ${index}`}
              value={step.value}
              onChange={(value) => setSteps(steps.with(index, { ...step, value }))}
            />
          )}
          <Select
            label="Color"
            options={COLOR_OPTIONS}
            value={step.color}
            onChange={(color) => setSteps(steps.with(index, { ...step, color }))}
          />
          <IconButton
            icon={Trash2}
            label={`Remove threshold ${index}`}
            isDisabled={index === 0}
            onPress={() => setSteps(steps.toSpliced(index, 1))}
          />
        </div>
      ))}
      <div className="row">
        <Button icon={Plus} onPress={addStep}>
          Add threshold
        </Button>
      </div>
    </>
  );
}
