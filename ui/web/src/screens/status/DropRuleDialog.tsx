// Offers a write relabeling rule that drops a label or series, shows its dry run, and adds it after confirmation.

import { useMutation } from "@tanstack/react-query";
import { Scissors } from "lucide-react";
import { type ReactElement, useState } from "react";
import { fetchApi } from "../../api/client";
import type { RelabelReport, RelabelRules } from "../../api/generated";
import { useApi } from "../../api/useApi";
import { Button, CopyButton } from "../../components/Button";
import { ModalDialog } from "../../components/Overlay";
import { QueryResult } from "../../components/Panel";
import { Notice } from "../../components/status";
import { quote, quoteLabelName } from "../../lib/escape";
import { formatCount } from "../../lib/format";
import { useIdentity, useTenant } from "../../state/session";
import { appendRule, dropLabelRule, PROTECTED_LABELS } from "./dropLabel";

const RULES_PATH = "/api/v1/write_relabel_configs";

interface DropLabelProps {
  label: string;
  /** The metric to drop the label from, or an empty string for all metrics. */
  metric: string;
}

export function DropLabelButton({ label, metric }: DropLabelProps): ReactElement | null {
  const [isOpen, setIsOpen] = useState(false);
  if (PROTECTED_LABELS.includes(label)) return null;

  const selector = metric ? `{__name__=${quote(metric)}}` : `{${quoteLabelName(label)}!=""}`;
  return (
    <>
      <Button variant="quiet" icon={Scissors} onPress={() => setIsOpen(true)}>
        Drop label
      </Button>
      {isOpen && (
        <ModalDialog
          title={`Drop ${label} from ${metric || "all metrics"}`}
          onClose={() => setIsOpen(false)}
          isWide
        >
          <RulePreview
            rule={dropLabelRule(label, metric)}
            selector={selector}
            effect="removes the label from new samples"
          />
        </ModalDialog>
      )}
    </>
  );
}

interface RulePreviewProps {
  rule: string;
  /** The series to try the rule on. */
  selector: string;
  /** A verb phrase that describes the rule. */
  effect: string;
}

export function RulePreview({ rule, selector, effect }: RulePreviewProps): ReactElement {
  const rules = appendRule("", rule);
  const dryRun = useApi<RelabelReport>({
    path: `${RULES_PATH}/dry_run`,
    params: { rules, "match[]": selector },
    isForm: true,
  });
  return (
    <div className="stack">
      <p>This write relabeling rule {effect}. Stored series do not change.</p>
      <pre className="code-block">{rules}</pre>
      <div className="row">
        <CopyButton label="Copy rule" getText={() => rules} />
      </div>
      <QueryResult query={dryRun} skeletonHeight={48}>
        {({ series_before, series_after, colliding }) => (
          <div className="stack">
            <p>{`${formatCount(series_before)} recent series would become ${formatCount(series_after)}.`}</p>
            {colliding > 0 && (
              <Notice tone="warning">
                {`${formatCount(colliding)} series would collide with others. Their values are not added: the first sample of a timestamp wins, and samples with different timestamps interleave. To aggregate, use a recording rule.`}
              </Notice>
            )}
          </div>
        )}
      </QueryResult>
      <AddRule rule={rule} isDisabled={!dryRun.response} />
    </div>
  );
}

async function addRule(rule: string, tenant: string): Promise<void> {
  const { data } = await fetchApi<RelabelRules>({ path: RULES_PATH }, { tenant });
  // The revision makes the request fail instead of overwriting a concurrent change.
  const params = { revision: String(data.revision) };
  await fetchApi({ path: RULES_PATH, params, method: "PUT", body: appendRule(data.rules, rule) }, { tenant });
}

function AddRule({ rule, isDisabled }: { rule: string; isDisabled: boolean }): ReactElement {
  const [{ rights, features }, tenant] = [useIdentity(), useTenant()];
  const [isConfirming, setIsConfirming] = useState(false);
  const addition = useMutation({ mutationFn: () => addRule(rule, tenant), networkMode: "always" });
  if (!rights.includes("admin") || !features.admin_api) {
    return (
      <p className="secondary">
        Adding the rule requires the admin permission and a server with --proxy-enable-admin-api.
      </p>
    );
  }
  if (addition.isSuccess)
    return <Notice tone="ok">The rule was added and applies within ten seconds.</Notice>;
  return (
    <>
      {addition.error && <Notice tone="error">{addition.error.message}</Notice>}
      {isConfirming && <p>{`Add the rule for tenant ${tenant}? Dropped data cannot be recovered.`}</p>}
      <div className="row">
        {isConfirming && <Button onPress={() => setIsConfirming(false)}>Cancel</Button>}
        <Button
          variant="primary"
          isDisabled={isDisabled || addition.isPending}
          onPress={() => (isConfirming ? addition.mutate() : setIsConfirming(true))}
        >
          {isConfirming ? "Confirm" : "Add rule"}
        </Button>
      </div>
    </>
  );
}
