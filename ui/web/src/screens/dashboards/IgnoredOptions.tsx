// Names the options of a panel or a dashboard that the UI ignores.

import { TriangleAlert } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { Button, IconButton } from "../../components/Button";
import { PopoverDialog } from "../../components/Overlay";
import { pluralize } from "../../lib/format";

export function IgnoredOptions({ names, isCompact }: { names: string[]; isCompact?: boolean }): ReactNode {
  if (names.length === 0) return null;

  const label = pluralize(names.length, "ignored option");
  const trigger: ReactElement = isCompact ? (
    <IconButton isSmall icon={TriangleAlert} label={label} />
  ) : (
    <Button variant="quiet" icon={TriangleAlert}>
      {label}
    </Button>
  );
  return (
    <span className="dashboard-ignored">
      <PopoverDialog label="Ignored options" trigger={trigger}>
        {() => (
          <div className="stack dashboard-popover">
            <p>Tricord ignores these options, so the result may differ from Grafana's:</p>
            {names.map((name) => (
              <code key={name}>{name}</code>
            ))}
          </div>
        )}
      </PopoverDialog>
    </span>
  );
}
