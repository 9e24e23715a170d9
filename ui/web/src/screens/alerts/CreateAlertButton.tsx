// Opens the form for an alert on a query. The form and its YAML library load on first use.

import { BellPlus } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { RangeQueryLanguage } from "../../api/series";
import { Button } from "../../components/Button";
import { lazyComponent } from "../../lib/lazyComponent";

const AlertForm = lazyComponent(() => import("./AlertForm"));

interface CreateAlertButtonProps {
  language: RangeQueryLanguage;
  /** A metric query, which may end in a threshold. */
  query: string;
  /** The initial pending period. */
  duration?: string;
}

export function CreateAlertButton({ language, query, duration }: CreateAlertButtonProps): ReactElement {
  const [isOpen, setIsOpen] = useState(false);
  const rule = { expr: query, for: duration, labels: { severity: "warning" } };
  return (
    <>
      <Button icon={BellPlus} onPress={() => setIsOpen(true)}>
        New alert
      </Button>
      {isOpen && <AlertForm rule={rule} language={language} onClose={() => setIsOpen(false)} />}
    </>
  );
}
