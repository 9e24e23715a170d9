// The control that completes a trace with DeepFlow's network and system spans.

import { Cable } from "lucide-react";
import type { ReactNode } from "react";
import { Toggle } from "../../components/Button";
import { Notice } from "../../components/status";
import { setParams, useParam } from "../../state/url";

export function useIsCompleted(): boolean {
  return useParam("complete") === "true";
}

/** Completion starts from the captures of a trace, so it is offered only if there are any. */
export function CompletionToggle({ hasCaptures }: { hasCaptures: boolean }): ReactNode {
  const isCompleted = useIsCompleted();
  if (!hasCaptures && !isCompleted) return null;
  // Completion can move the start of the trace, and the selected span may exist only in the completed trace.
  const change = (isSelected: boolean): void =>
    setParams(isSelected ? { complete: "true", zoom: "" } : { complete: "", zoom: "", span: "" });
  return (
    <Toggle icon={Cable} isSelected={isCompleted} onChange={change}>
      Complete with DeepFlow
    </Toggle>
  );
}

/** Captures are stored as siblings, so the analysis counts their whole duration as self time. */
export function CompletionHint(): ReactNode {
  if (useIsCompleted()) return null;
  return (
    <Notice>
      The DeepFlow captures of this trace are not linked yet, which distorts self times. Complete the trace to
      see the delay of each hop.
    </Notice>
  );
}
