// A dialog that sends a change after confirmation, and then reloads the screen.

import { type UseMutationResult, useMutation } from "@tanstack/react-query";
import type { ReactElement, ReactNode } from "react";
import { Form } from "react-aria-components";
import { flushSync } from "react-dom";
import { type ApiRequest, fetchApi } from "../api/client";
import { capitalize } from "../lib/format";
import { useTenant } from "../state/session";
import { refresh } from "../state/timeRange";
import { Button } from "./Button";
import { ModalDialog } from "./Overlay";
import { Notice } from "./status";

/** A request, or a function that builds one from the current state of the server. */
type Change = ApiRequest | (() => Promise<ApiRequest>);

export interface ChangeDialogProps<T> {
  title: string;
  submitLabel: string;
  /** It is sent only if all fields are valid. */
  request: Change;
  /** What the change applies to, if that is not the selected tenant. */
  scope?: string;
  isWide?: boolean;
  /** A class for the form. */
  className?: string;
  /** Prevents sending, such as if the user has no permission. */
  isDisabled?: boolean;
  onSuccess?(data: T): void;
  onClose(): void;
  children: ReactNode;
}

/** Sends the request that is passed to `mutate`, and reloads the screen if it succeeds. */
export function useChange<T>(onSuccess: (data: T) => void): UseMutationResult<T, Error, Change> {
  const tenant = useTenant();
  return useMutation({
    mutationFn: async (change) => {
      const request = typeof change === "function" ? await change() : change;
      return (await fetchApi<T>(request, { tenant })).data;
    },
    networkMode: "always",
    onSuccess: (data) => {
      onSuccess(data);
      refresh();
    },
  });
}

export function ChangeDialog<T>(props: ChangeDialogProps<T>): ReactElement {
  const { title, submitLabel, request, isWide, isDisabled, onSuccess, onClose, children } = props;
  const tenant = useTenant();
  const change = useChange<T>((data) => {
    // The saved form must be gone before `onSuccess` navigates, or it would count as unsaved.
    flushSync(onClose);
    onSuccess?.(data);
  });
  return (
    <ModalDialog title={title} isWide={isWide} isForm onClose={onClose}>
      <Form
        className={`stack ${props.className ?? ""}`}
        onSubmit={(event) => {
          event.preventDefault();
          change.mutate(request);
        }}
      >
        {children}
        <div className="stack modal-footer">
          {change.error && <Notice tone="error">{capitalize(change.error.message)}</Notice>}
          <div className="row">
            <span className="fill secondary truncate">{props.scope ?? `Tenant: ${tenant}`}</span>
            <Button onPress={onClose}>Cancel</Button>
            {/* Leaving a corrected field removes its error, which would move the button during the click. */}
            <Button
              preventFocusOnPress
              type="submit"
              variant="primary"
              isDisabled={isDisabled}
              isPending={change.isPending}
            >
              {submitLabel}
            </Button>
          </div>
        </div>
      </Form>
    </ModalDialog>
  );
}
