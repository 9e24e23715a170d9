// Form fields that several on-call dialogs use.

import type { ReactElement } from "react";
import { Toggle } from "../../components/Button";
import { TextField } from "../../components/inputs";
import { parseDurationInput, type TimeInput, toInputText } from "./localTime";

interface DurationFieldProps {
  label: string;
  presets: readonly string[];
  value: string;
  onChange(value: string): void;
  /** Makes the field optional, and describes the default. */
  placeholder?: string;
}

export function DurationField({ presets, ...props }: DurationFieldProps): ReactElement {
  const { value, onChange, placeholder } = props;
  const isValid = (text: string): boolean =>
    parseDurationInput(text) !== undefined || (!!placeholder && !text);
  return (
    <div className="on-call-duration">
      <TextField
        {...props}
        validate={(text) => (isValid(text) ? undefined : "Enter a duration such as 90m or 2d.")}
      />
      <div className="row">
        {presets.map((preset) => (
          <Toggle key={preset} isSelected={preset === value} onChange={() => onChange(preset)}>
            {preset}
          </Toggle>
        ))}
      </div>
    </div>
  );
}

interface TimeFieldProps {
  label: string;
  timeZone: string;
  value: TimeInput;
  onChange(value: string): void;
  error: string | undefined;
}

/** A date and time in the time zone that the label names. */
export function TimeField({ label, timeZone, value, onChange, error }: TimeFieldProps): ReactElement {
  return (
    <TextField
      type="datetime-local"
      label={`${label} (${timeZone})`}
      value={toInputText(value, timeZone)}
      onChange={onChange}
      validate={() => error}
    />
  );
}
