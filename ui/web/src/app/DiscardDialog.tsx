// The confirmation before unsaved edits are discarded.

import type { ReactNode } from "react";
import { Button } from "../components/Button";
import { ModalDialog } from "../components/Overlay";
import { useStore } from "../lib/store";
import { pendingDiscard } from "../state/unsavedEdits";

export function DiscardDialog(): ReactNode {
  const action = useStore(pendingDiscard);
  if (!action) return null;

  const close = (): void => pendingDiscard.set(undefined);
  function discard(): void {
    close();
    action?.run();
  }

  return (
    <ModalDialog title="Discard unsaved changes?" onClose={close}>
      <div className="stack">
        <p>{action.cause ?? "Your changes have not been saved, and will be lost."}</p>
        <div className="row">
          <span className="fill" />
          <Button onPress={discard}>Discard changes</Button>
          <Button autoFocus variant="primary" onPress={close}>
            Keep editing
          </Button>
        </div>
      </div>
    </ModalDialog>
  );
}
