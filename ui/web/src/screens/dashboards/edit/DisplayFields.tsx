// The unit, the bounds and the thresholds of the panel form.

import { Plus, Trash2 } from "lucide-react";
import type { ReactElement } from "react";
import { Button, IconButton } from "../../../components/Button";
import { Select } from "../../../components/inputs";
import type { FieldConfig, ThresholdStep } from "../model/schema";
import { toOptions } from "./EditDialog";
import { NumberField, UnitField } from "./fields";

const COLOR_OPTIONS = toOptions(["green", "yellow", "orange", "red", "blue", "purple", "text"]);

export function DisplayFields({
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
      <UnitField label="Unit" value={config.unit} onChange={(unit) => update({ unit })} />
      <div className="panel-form-grid">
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
