// A dialog that saves a dashboard, and asks before it overwrites a version that the user has not seen.

import { useMutation } from "@tanstack/react-query";
import type { ReactElement, ReactNode } from "react";
import { Form } from "react-aria-components";
import { flushSync } from "react-dom";
import { ApiError, type ApiRequest, fetchApi } from "../../api/client";
import { Button } from "../../components/Button";
import { ModalDialog } from "../../components/Overlay";
import { Notice } from "../../components/status";
import { capitalize } from "../../lib/format";
import { useTenant } from "../../state/session";
import { reloadDashboards, type SaveOptions, saveRequest, useCanEditDashboards } from "./api";
import type { DashboardJson } from "./model/schema";

export type ApiReader = <T>(request: ApiRequest) => Promise<T>;

interface SaveDialogProps {
  title: string;
  submitLabel: string;
  /** Returns the dashboard to save. It may read the API first, and its errors are shown. */
  prepare(read: ApiReader): Promise<SaveOptions & { dashboard: DashboardJson }>;
  /** Describes a conflict. */
  conflictText?: string;
  onSaved?(uid: string): void;
  onClose(): void;
  children: ReactNode;
}

export function SaveDialog(props: SaveDialogProps): ReactElement {
  const { title, submitLabel, prepare, onSaved, onClose, children } = props;
  const { conflictText = "The dashboard has changed since you loaded it." } = props;
  const tenant = useTenant();
  const canEdit = useCanEditDashboards();
  const send: ApiReader = async <T,>(request: ApiRequest) => (await fetchApi<T>(request, { tenant })).data;

  const save = useMutation({
    networkMode: "always",
    async mutationFn(overwrite: boolean) {
      const { dashboard, ...options } = await prepare(send);
      return send<{ uid: string }>(saveRequest(dashboard, { overwrite, ...options }));
    },
    onSuccess({ uid }) {
      reloadDashboards();
      // The saved form must be gone before `onSaved` navigates, or it would count as unsaved.
      flushSync(onClose);
      onSaved?.(uid);
    },
  });
  const isConflict = save.error instanceof ApiError && save.error.status === 412;

  return (
    <ModalDialog title={title} isForm onClose={onClose}>
      <Form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault();
          save.mutate(false);
        }}
      >
        {children}
        {!canEdit && (
          <Notice tone="warning">Changing dashboards needs the read and write permissions.</Notice>
        )}
        {isConflict ? (
          <Notice tone="warning" action={<Button onPress={() => save.mutate(true)}>Overwrite</Button>}>
            {conflictText} If you overwrite it, it remains available as a previous version.
          </Notice>
        ) : (
          save.error && <Notice tone="error">{capitalize(save.error.message)}</Notice>
        )}
        <div className="row">
          <span className="fill secondary truncate">Tenant: {tenant}</span>
          <Button onPress={onClose}>Cancel</Button>
          <Button
            preventFocusOnPress
            type="submit"
            variant="primary"
            isDisabled={!canEdit}
            isPending={save.isPending}
          >
            {submitLabel}
          </Button>
        </div>
      </Form>
    </ModalDialog>
  );
}
