// The buttons that edit and delete an alerting rule.

import { useMutation } from "@tanstack/react-query";
import { Pencil, Trash2 } from "lucide-react";
import type { ReactElement } from "react";
import { Button } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { Notice } from "../../components/status";
import { capitalize } from "../../lib/format";
import { useTenant } from "../../state/session";
import { setParams } from "../../state/url";
import AlertForm from "./AlertForm";
import type { RuleRow } from "./filter";
import type { RuleDefinition } from "./ruleFields";
import { fetchGroup, ruleChangeRequest } from "./ruleGroups";

/** The rule status omits some fields, so a change starts from the stored definition. */
async function fetchRule(row: RuleRow, tenant: string): Promise<{ rule: RuleDefinition; interval?: string }> {
  const { rules, interval } = (await fetchGroup(row, tenant)).definition;
  const rule = rules[row.index];
  if (rule?.alert !== row.name) throw new Error("this rule was changed or deleted; refresh the screen");
  return { rule, interval };
}

export default function RuleActions({ row }: { row: RuleRow }): ReactElement {
  const tenant = useTenant();
  // Unlike a query, a mutation is not repeated by a refresh, which would replace the rule under the open form.
  const {
    data,
    error,
    variables: action,
    mutate: open,
    reset: close,
  } = useMutation({
    mutationFn: (_action: "edit" | "delete") => fetchRule(row, tenant),
    networkMode: "always",
  });
  return (
    <>
      <div className="row">
        <Button icon={Pencil} onPress={() => open("edit")}>
          Edit
        </Button>
        <Button icon={Trash2} onPress={() => open("delete")}>
          Delete
        </Button>
      </div>
      {error && <Notice tone="error">{capitalize(error.message)}</Notice>}
      {data && action === "edit" && (
        <AlertForm {...data} language={row.language ?? "promql"} groupId={row} onClose={close} />
      )}
      {data && action === "delete" && (
        <ChangeDialog
          title={`Delete ${data.rule.alert}?`}
          submitLabel="Delete"
          request={() => ruleChangeRequest(row, tenant, { before: data.rule })}
          onSuccess={() => setParams({ rule: undefined }, { replace: true })}
          onClose={close}
        >
          <p>This cannot be undone. The other rules of the group {row.group} stay.</p>
        </ChangeDialog>
      )}
    </>
  );
}
