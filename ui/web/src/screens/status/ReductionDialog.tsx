// Offers the rule that reduces the data of a metric, job or service.

import type { ReactElement } from "react";
import { CopyButton } from "../../components/Button";
import { ModalDialog } from "../../components/Overlay";
import { quote } from "../../lib/escape";
import { useTenant } from "../../state/session";
import { RulePreview } from "./DropRuleDialog";
import { dropSeriesRule, reductionRules, type SourceColumn } from "./storage";

const INSTRUCTIONS = {
  logs: "This rule drops the service's new debug and trace lines. Adjust its match, and add it to the file of --log-rules on the ingesters.",
  traces:
    "This rule keeps 10% of the traces that involve the service, once they are older than --traces-full-retention. Add it to the file of --trace-rules on the data nodes and proxies, after any rules that keep errors.",
};

interface ReductionDialogProps {
  signal: "metrics" | "logs" | "traces";
  column: SourceColumn;
  name: string;
  onClose(): void;
}

export function ReductionDialog({ signal, column, name, onClose }: ReductionDialogProps): ReactElement {
  const tenant = useTenant();
  if (signal === "metrics") {
    const label = column === "job" ? "job" : "__name__";
    return (
      <ModalDialog title={`Drop the series of ${name}`} isWide onClose={onClose}>
        <RulePreview
          rule={dropSeriesRule(label, name)}
          selector={`{${label}=${quote(name)}}`}
          effect="drops the new samples that clients send, but not span metrics or the results of recording rules"
        />
      </ModalDialog>
    );
  }

  const rules = reductionRules(signal, name, tenant);
  return (
    <ModalDialog title={`Reduce the ${signal} of ${name}`} isWide onClose={onClose}>
      <div className="stack">
        <p>{INSTRUCTIONS[signal]}</p>
        <pre className="code-block">{rules}</pre>
        <div className="row">
          <CopyButton label="Copy rule" getText={() => rules} />
        </div>
      </div>
    </ModalDialog>
  );
}
