// A dialog whose form changes the editor's copy of a dashboard.

import type { ReactElement, ReactNode } from "react";
import { Form } from "react-aria-components";
import { Button } from "../../../components/Button";
import { ModalDialog } from "../../../components/Overlay";
import { capitalize } from "../../../lib/format";

const TYPE_NAMES: Record<string, string> = {
  timeseries: "Time series",
  bargauge: "Bar gauge",
  barchart: "Bar chart",
  piechart: "Pie chart",
};

interface EditDialogProps {
  title: string;
  isFullScreen?: boolean;
  onApply(): void;
  onClose(): void;
  children: ReactNode;
}

export function EditDialog({
  title,
  isFullScreen,
  onApply,
  onClose,
  children,
}: EditDialogProps): ReactElement {
  return (
    <ModalDialog title={title} isWide isFullScreen={isFullScreen} isForm onClose={onClose}>
      <Form
        className={`stack ${isFullScreen ? "fill" : ""}`}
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

export function panelTypeName(type: string): string {
  return TYPE_NAMES[type] ?? capitalize(type.replace("-", " "));
}

export function toOptions(values: readonly string[]): { value: string; label: string }[] {
  return values.map((value) => ({ value, label: value }));
}
