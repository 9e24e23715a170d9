// The volume panel of the logs screen, in which the parameter `by` selects the field that divides the bars.

import type { ReactElement } from "react";
import { Select } from "../../components/inputs";
import { setParams, useParam } from "../../state/url";
import { LEVEL_FIELD, type QueryField } from "./logQueries";
import { useFields, useTopValues } from "./useFields";
import { VolumePanel } from "./VolumePanel";
import { showFilter } from "./viewState";

export function FieldVolumePanel({ query }: { query: string }): ReactElement {
  const name = useParam("by") || LEVEL_FIELD;
  const { fields, labels, detected } = useFields(query);

  // The newest lines, in which the fields are detected, need not have the field.
  const undetected: QueryField = { name, source: "parsed", parsers: ["json", "logfmt"] };
  const field = fields.find((other) => other.name === name) ?? undetected;
  const isLocated =
    field !== undetected || [labels, detected].every(({ response, error }) => response || error);
  const { values, counts } = useTopValues(query, isLocated && name !== LEVEL_FIELD ? field : undefined);

  const names = new Set([LEVEL_FIELD, ...fields.map((other) => other.name), name]);
  const select = (
    <Select
      label="Chart by"
      options={[...names].map((value) => ({
        value,
        label: value === LEVEL_FIELD ? "By level" : `By ${value === "level" ? "the field level" : value}`,
      }))}
      value={name}
      onChange={(by) => setParams({ by: by === LEVEL_FIELD ? undefined : by })}
    />
  );

  return (
    <VolumePanel
      query={query}
      grouping={
        name === LEVEL_FIELD
          ? undefined
          : {
              field,
              values: values.map(({ value }) => value),
              counts: { ...counts, isLoading: counts.isLoading || !isLocated },
            }
      }
      actions={select}
      onFilter={(filtered, value) => showFilter(query, filtered, value, false)}
    />
  );
}
