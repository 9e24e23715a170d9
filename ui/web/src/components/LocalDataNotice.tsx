// Marks data that is not federated.

import { Globe } from "lucide-react";
import type { ReactNode } from "react";
import { useIsFederated, useLocalCluster } from "../api/federation";
import { Notice } from "./status";

/** Renders nothing without federation. `subject` is a plural noun phrase that starts a sentence. */
export function LocalDataNotice({ subject }: { subject: string }): ReactNode {
  const [isFederated, name] = [useIsFederated(), useLocalCluster()];
  if (!isFederated) return null;
  return (
    <Notice icon={Globe}>
      {subject} come only from the local cluster{name && ` (${name})`}.
    </Notice>
  );
}
