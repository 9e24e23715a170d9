// The dialog that creates or edits a receiver or scrape job, with the fields that the server lists for its kind.

import { type ReactElement, useState } from "react";
import type { SetupEntry, SetupField, SetupList } from "../../api/generated";
import { STATUS_REQUEST } from "../../api/onCall";
import { reloadPaths } from "../../api/useApi";
import { Button } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { SelectField, TextField } from "../../components/inputs";
import { Notice } from "../../components/status";
import { capitalize } from "../../lib/format";
import type { SetupSection } from "./sections";

interface EntryFormProps {
  section: SetupSection;
  list: SetupList;
  /** The entry to edit. */
  entry?: SetupEntry;
  onSuccess?(): void;
  onClose(): void;
}

export function EntryForm({ section, list, entry, onSuccess, onClose }: EntryFormProps): ReactElement {
  const [name, setName] = useState(entry?.name ?? "");
  const [kind, setKind] = useState(entry?.kind ?? list.kinds[0]?.name ?? "");
  const [values, setValues] = useState(entry?.settings ?? {});
  const [keepsSecrets, setKeepsSecrets] = useState(!!entry && entry.secrets.length > 0);
  // The list may reload while the form is open, and must not hide another user's change.
  const [etag] = useState(entry?.etag);

  const fields = list.kinds.find((other) => other.name === kind)?.fields ?? [];
  const collect = (isSecret: boolean): object =>
    Object.fromEntries(
      fields.filter(({ secret }) => secret === isSecret).map(({ name }) => [name, values[name] ?? ""]),
    );
  const json = { kind, settings: collect(false), secrets: keepsSecrets ? undefined : collect(true) };
  const path = `${section.path}/${encodeURIComponent(name.trim())}`;

  function changeKind(next: string): void {
    setKind(next);
    // Kinds share field names, and a secret of one could be a visible setting of another.
    setValues({});
  }

  return (
    <ChangeDialog
      title={entry ? `Edit ${entry.name}` : `New ${section.noun}`}
      submitLabel={entry ? "Save" : "Add"}
      scope={`Tenant: ${list.tenant}`}
      request={{ path, method: "PUT", json, ifMatch: etag, isCreateOnly: !entry }}
      isDisabled={!!list.read_only_reason}
      onSuccess={() => {
        reloadPaths(STATUS_REQUEST.path);
        onSuccess?.();
      }}
      onClose={onClose}
    >
      {list.read_only_reason && <Notice tone="warning">{capitalize(list.read_only_reason)}</Notice>}
      {!entry && (
        <TextField
          label="Name"
          placeholder={section.namePlaceholder}
          value={name}
          onChange={setName}
          autoFocus
          isRequired
        />
      )}
      {!entry && list.kinds.length > 1 && (
        <SelectField
          label="Kind"
          options={list.kinds.map(({ name, label }) => ({ value: name, label }))}
          value={kind}
          onChange={changeKind}
        />
      )}
      {keepsSecrets && (
        <Notice action={<Button onPress={() => setKeepsSecrets(false)}>Replace secrets</Button>}>
          The stored secrets cannot be shown. Replace them if you change an address.
        </Notice>
      )}
      {fields
        .filter(({ secret }) => !(secret && keepsSecrets))
        .map((field) => (
          <EntryField
            key={`${kind}/${field.name}`}
            field={field}
            value={values[field.name] ?? ""}
            onChange={(value) => setValues({ ...values, [field.name]: value })}
          />
        ))}
    </ChangeDialog>
  );
}

function EntryField(props: {
  field: SetupField;
  value: string;
  onChange(value: string): void;
}): ReactElement {
  const { field, value, onChange } = props;
  if (field.choices[0]) {
    const options = field.choices.map((choice) => ({ value: choice, label: choice }));
    return (
      <SelectField
        label={field.label}
        options={options}
        value={value || field.choices[0]}
        onChange={onChange}
      />
    );
  }

  return (
    <TextField
      label={field.required ? field.label : `${field.label} (optional)`}
      type={field.secret ? "password" : "text"}
      autoComplete={field.secret ? "new-password" : "off"}
      placeholder={field.example}
      rows={field.multiline ? 3 : undefined}
      value={value}
      onChange={onChange}
      isRequired={field.required}
    />
  );
}
