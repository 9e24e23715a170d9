// The fields of the panel form for numbers, choices and units.

import { ChevronDown } from "lucide-react";
import { type ReactElement, useState } from "react";
import { Button } from "../../../components/Button";
import { SearchInput, type SelectOption, TextField } from "../../../components/inputs";
import { PopoverDialog } from "../../../components/Overlay";
import { focusOnMount } from "../../../lib/browser";
import { UNIT_CATEGORIES } from "../data/units";

/** Common units come first, with plainer names than those of Grafana. */
const COMMON_UNITS = {
  none: "Number",
  short: "Short number (1.2 K)",
  percent: "Percent (0–100)",
  percentunit: "Percent (0–1)",
  s: "Seconds",
  ms: "Milliseconds",
  bytes: "Bytes (KiB, MiB)",
  decbytes: "Bytes (kB, MB)",
  binBps: "Bytes per second",
  reqps: "Requests per second",
  "count:/s": "Per second",
};
const UNITS = [
  ...Object.entries(COMMON_UNITS).map(([id, name]) => ({ id, name, category: "Common" })),
  ...UNIT_CATEGORIES.flatMap(({ text: category, submenu }) =>
    submenu
      .filter(({ value }) => !(value in COMMON_UNITS))
      .map(({ text, value }) => ({ id: value, name: text, category })),
  ),
];

/** Keeps the typed text, because `1.` and `-` are not yet numbers. */
export function NumberField(props: {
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

/** Takes the name of each value. */
export function toNamedOptions(names: Readonly<Record<string, string>>): SelectOption<string>[] {
  return Object.entries(names).map(([value, label]) => ({ value, label }));
}

interface UnitFieldProps {
  label: string;
  value: string | undefined;
  onChange(unit: string): void;
}

export function UnitField({ label, value, onChange }: UnitFieldProps): ReactElement {
  const unit = value || "none";
  const name = UNITS.find(({ id }) => id === unit)?.name ?? unit;
  const trigger = (
    <Button aria-label={`${label}: ${name}`}>
      <span className="truncate">{name}</span>
      <ChevronDown />
    </Button>
  );

  function select(id: string, close: () => void): void {
    close();
    onChange(id);
  }

  return (
    <div className="text-field">
      <span className="secondary">{label}</span>
      <div className="select">
        <PopoverDialog label={label} trigger={trigger}>
          {(close) => <UnitList selected={unit} onSelect={(id) => select(id, close)} />}
        </PopoverDialog>
      </div>
    </div>
  );
}

function UnitList({ selected, onSelect }: { selected: string; onSelect(id: string): void }): ReactElement {
  const [search, setSearch] = useState("");
  const text = search.trim();
  const words = text.toLowerCase().split(" ");
  const matching = UNITS.filter(({ id, name, category }) =>
    words.every((word) => `${id} ${name} ${category}`.toLowerCase().includes(word)),
  );
  // An unknown unit is shown as a suffix.
  const units = text ? [...matching, { id: text, name: text, category: "Custom" }] : matching;

  return (
    <div className="stack unit-list">
      <SearchInput
        ref={focusOnMount}
        label="Search units"
        value={search}
        onChange={setSearch}
        onSubmit={() => units[0] && onSelect(units[0].id)}
      />
      <div className="choice-list">
        {units.map(({ id, name, category }) => (
          <Button
            key={`${category} ${id}`}
            variant="quiet"
            aria-current={id === selected}
            onPress={() => onSelect(id)}
          >
            <span className="truncate">{name}</span>
            <span className="secondary">{category}</span>
          </Button>
        ))}
      </div>
    </div>
  );
}
