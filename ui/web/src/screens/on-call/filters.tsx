// Filters of the on-call tabs. Each one edits a URL parameter.

import type { ReactElement } from "react";
import type { OnCallStatus } from "../../api/generated";
import { SearchInput, Select, type SelectOption } from "../../components/inputs";
import { setParams, useParam } from "../../state/url";

export function SearchFilter({ param, label }: { param: string; label: string }): ReactElement {
  return (
    <SearchInput
      label={label}
      value={useParam(param)}
      onChange={(text) => setParams({ [param]: text }, { replace: true })}
    />
  );
}

interface SelectFilterProps {
  param: string;
  label: string;
  /** The default has an empty value. */
  options: readonly SelectOption<string>[];
}

export function SelectFilter({ param, ...props }: SelectFilterProps): ReactElement {
  return <Select {...props} value={useParam(param)} onChange={(value) => setParams({ [param]: value })} />;
}

export function ReceiverFilter({ status }: { status: OnCallStatus }): ReactElement {
  const options = status.receivers.map(({ name }) => ({ value: name, label: name }));
  return (
    <SelectFilter
      param="receiver"
      label="Receiver"
      options={[{ value: "", label: "All receivers" }, ...options]}
    />
  );
}
