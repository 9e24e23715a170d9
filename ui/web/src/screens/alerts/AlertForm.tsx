// The dialog that creates or edits an alerting rule.

import { type ComponentProps, type ReactElement, useState } from "react";
import { LANGUAGE_NAMES, type RangeQueryLanguage } from "../../api/series";
import { ChangeDialog } from "../../components/ChangeDialog";
import { SelectField, TextField } from "../../components/inputs";
import { Notice } from "../../components/status";
import { QueryField } from "../../editor/QueryField";
import { MINUTE_MS, parseDuration } from "../../lib/time";
import { useIsAdmin, useTenant } from "../../state/session";
import { openHref, screenHref } from "../../state/url";
import { EntryForm } from "../setup/EntryForm";
import { RECEIVERS, useSetupList } from "../setup/sections";
import { AlertChart } from "./AlertChart";
import { AlertPreview } from "./AlertPreview";
import { AlertRecipients } from "./AlertRecipients";
import {
  applyRuleFields,
  COMPARISONS,
  type RuleDefinition,
  type RuleFields,
  toExpression,
  toRuleFields,
} from "./ruleFields";
import { type GroupId, ruleChangeRequest, UI_GROUP } from "./ruleGroups";
import { useRecentSeries } from "./useRecentSeries";
import "./AlertsScreen.css";

const COMPARISON_OPTIONS = [
  ...COMPARISONS.map((value) => ({ value, label: `Fire if the value is ${value}` })),
  { value: "", label: "Fire for every series" },
] as const;

interface AlertFormProps {
  /** Without a name, it holds the initial values of a new rule. */
  rule: RuleDefinition;
  language: RangeQueryLanguage;
  groupId?: GroupId;
  /** The evaluation interval of the rule's group. */
  interval?: string;
  onClose(): void;
}

function initialFields({ rule, language }: AlertFormProps): RuleFields {
  const fields = toRuleFields(rule, language);
  return rule.alert ? fields : { ...fields, comparison: fields.comparison || ">" };
}

function validate({
  name,
  query,
  comparison,
  threshold,
  duration,
}: RuleFields): Partial<Record<keyof RuleFields, string>> {
  const isNumber = threshold.trim() !== "" && Number.isFinite(Number(threshold));
  const isDuration = duration.trim() === "" || parseDuration(duration.trim()) !== undefined;
  return {
    name: name.trim() ? undefined : "Enter a name.",
    query: query.trim() ? undefined : "Enter a query.",
    threshold: isNumber || !comparison ? undefined : "Enter a number.",
    duration: isDuration ? undefined : "Enter a duration such as 5m.",
  };
}

export default function AlertForm(props: AlertFormProps): ReactElement {
  const { rule, language, groupId = UI_GROUP, interval = "", onClose } = props;
  const [fields, setFields] = useState(() => initialFields(props));
  const tenant = useTenant();
  const isAdmin = useIsAdmin();
  const receivers = useSetupList(RECEIVERS).response?.data;
  const [isAddingReceiver, setIsAddingReceiver] = useState(false);
  const isNew = !rule.alert;
  const errors = validate(fields);
  const change = { before: isNew ? undefined : rule, after: applyRuleFields(rule, fields, language) };
  const recent = useRecentSeries(language, fields.query.trim());
  const threshold = fields.comparison && !errors.threshold ? Number(fields.threshold) : undefined;
  const isIncomplete = errors.query || errors.threshold || recent.query.error;

  const field = (
    name: keyof RuleFields,
    label: string,
    options?: Partial<ComponentProps<typeof TextField>>,
  ): ReactElement => (
    <TextField
      {...options}
      label={label}
      value={fields[name]}
      onChange={(value) => setFields({ ...fields, [name]: value })}
      validate={() => errors[name]}
    />
  );

  const dialog = (
    <ChangeDialog
      title={isNew ? "New alert" : `Edit ${rule.alert}`}
      submitLabel={isNew ? "Create" : "Save"}
      request={() => ruleChangeRequest(groupId, tenant, change)}
      className="alerts-form"
      isWide
      isDisabled={!isAdmin || !!errors.query}
      onSuccess={() => isNew && openHref(screenHref("alerts", { filter: fields.name.trim(), created: 1 }))}
      onClose={onClose}
    >
      {!isAdmin && <Notice>Saving an alert requires the admin permission.</Notice>}
      <div className="editor">
        <QueryField
          language={language}
          label={`Query (${LANGUAGE_NAMES[language]})`}
          placeholder="Enter a query"
          value={fields.query}
          onChange={(query) => setFields((current) => ({ ...current, query }))}
        />
      </div>
      <div className="alerts-fields">
        <SelectField
          label="Condition"
          options={COMPARISON_OPTIONS}
          value={fields.comparison}
          onChange={(comparison) => setFields({ ...fields, comparison })}
        />
        {field("threshold", "Threshold", { isDisabled: !fields.comparison })}
        {field("duration", "For at least", {
          placeholder: "Fire at once",
          suggestions: ["1m", "5m", "15m", "1h"],
        })}
      </div>
      <AlertChart recent={recent} threshold={threshold} />
      <div className="alerts-fields">
        {field("name", "Name")}
        {field("severity", "Severity", { suggestions: ["critical", "warning", "info"] })}
        {field("summary", "Summary", { placeholder: "Such as: The value is {{ $value }}" })}
      </div>
      <AlertRecipients
        labels={{ ...change.after.labels, alertname: fields.name.trim() }}
        recent={recent}
        onAddReceiver={receivers && !receivers.read_only_reason ? () => setIsAddingReceiver(true) : undefined}
      />
      <AlertPreview
        language={language}
        expression={isIncomplete ? "" : toExpression(fields, language)}
        // A shorter step would exceed the limit of 11,000 points per series.
        stepMs={Math.max(MINUTE_MS, parseDuration(interval) ?? 0)}
        forMs={parseDuration(fields.duration.trim()) ?? 0}
        keepFiringMs={parseDuration(rule.keep_firing_for ?? "") ?? 0}
      />
    </ChangeDialog>
  );

  // The receiver's form is outside the dialog, because its submit event would otherwise reach the alert's form.
  return (
    <>
      {dialog}
      {receivers && isAddingReceiver && (
        <EntryForm section={RECEIVERS} list={receivers} onClose={() => setIsAddingReceiver(false)} />
      )}
    </>
  );
}
