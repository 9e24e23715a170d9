// A dialog whose form changes the editor's copy of a dashboard.

import type { ReactElement, ReactNode } from "react";
import { Form } from "react-aria-components";
import { Button } from "../../../components/Button";
import { ModalDialog } from "../../../components/Overlay";

interface EditDialogProps {
  title: string;
  onApply(): void;
  onClose(): void;
  children: ReactNode;
}

export function EditDialog({ title, onApply, onClose, children }: EditDialogProps): ReactElement {
  return (
    <ModalDialog title={title} isWide isForm onClose={onClose}>
      <Form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault();
          onApply();
          onClose();
        }}
      >
        {children}
        <div className="row">
          <span className="fill" />
          <Button onPress={onClose}>Cancel</Button>
          <Button preventFocusOnPress type="submit" variant="primary">
            Apply
          </Button>
        </div>
      </Form>
    </ModalDialog>
  );
}

export function toOptions(values: readonly string[]): { value: string; label: string }[] {
  return values.map((value) => ({ value, label: value }));
}
