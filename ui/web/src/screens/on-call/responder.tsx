// The user as a responder: the name that actions record, and the permission to take them.

import { Lock, UserRound } from "lucide-react";
import { type ComponentProps, type ReactElement, type ReactNode, useState } from "react";
import { Form } from "react-aria-components";
import { Button } from "../../components/Button";
import { ChangeDialog, type ChangeDialogProps } from "../../components/ChangeDialog";
import { TextField } from "../../components/inputs";
import { PopoverDialog } from "../../components/Overlay";
import { Notice } from "../../components/status";
import { createPersistentStore, useStore } from "../../lib/store";
import { useIdentity } from "../../state/session";
import { closeDialog, confirmation } from "./dialogs";

const MAX_NAME_LENGTH = 64;
const enteredName = createPersistentStore("localStorage", "tricord.responder");

/** Returns the authenticated name, or else the name that the user has entered, or else an empty string. */
export function useResponderName(): string {
  const [{ authenticated, name }, entered] = [useIdentity(), useStore(enteredName)];
  return (authenticated && name) || entered;
}

export function useCanRespond(): boolean {
  const { rights } = useIdentity();
  return rights.includes("admin") || (rights.includes("read") && rights.includes("write"));
}

/** Explains why actions are unavailable, if they are. */
export function PermissionNotice(props: { actions?: string }): ReactNode {
  const { actions = "Acknowledgements, silences, overrides, feedback and tests" } = props;
  if (useCanRespond()) return null;
  return (
    <Notice icon={Lock}>
      You have read-only access. {actions} need the admin permission, or both read and write.
    </Notice>
  );
}

/** A button for a change, which is disabled without permission. Its view must have a `PermissionNotice`. */
export function ActionButton(props: ComponentProps<typeof Button>): ReactElement {
  return <Button {...props} isDisabled={!useCanRespond() || props.isDisabled} />;
}

function NameField(props: { value: string; onChange(value: string): void }): ReactElement {
  return (
    <TextField
      {...props}
      label="Your name (saved in this browser)"
      maxLength={MAX_NAME_LENGTH}
      autoFocus
      validate={(name) => (name.trim() ? undefined : "Enter the name to record with your actions.")}
    />
  );
}

/** Lets an unauthenticated user correct the entered name. */
export function ResponderMenu(): ReactNode {
  const [{ authenticated }, name] = [useIdentity(), useStore(enteredName)];
  if (authenticated || !name) return null;
  const trigger = (
    <Button variant="quiet" icon={UserRound} aria-label={`Your name: ${name}`}>
      <span className="truncate">{name}</span>
    </Button>
  );
  return (
    <PopoverDialog label="Your name" trigger={trigger}>
      {(close) => <NameForm onSaved={close} />}
    </PopoverDialog>
  );
}

function NameForm({ onSaved }: { onSaved(): void }): ReactElement {
  const [name, setName] = useState(enteredName.get);
  return (
    <Form
      className="on-call stack"
      onSubmit={(event) => {
        event.preventDefault();
        enteredName.set(name.trim());
        onSaved();
      }}
    >
      <NameField value={name} onChange={setName} />
      <Button type="submit" variant="primary">
        Save
      </Button>
    </Form>
  );
}

interface ActionDialogProps<T>
  extends Pick<ChangeDialogProps<T>, "title" | "submitLabel" | "onSuccess" | "children"> {
  /** Returns the request for the responder's name. */
  request(by: string): ChangeDialogProps<T>["request"];
  /** The confirmation after success, or a function that derives it from the response and the responder's name. */
  successMessage?: string | ((data: T, by: string) => string);
  onClose?(): void;
}

/** A dialog for a change that records the responder. It has a field for the name until the name is known. */
export function ActionDialog<T>(props: ActionDialogProps<T>): ReactElement {
  const { request, successMessage = "", onSuccess, onClose = closeDialog, children } = props;
  const [knownName, canRespond] = [useResponderName(), useCanRespond()];
  const [name, setName] = useState("");
  const by = knownName || name.trim();
  return (
    <ChangeDialog<T>
      {...props}
      className="on-call"
      request={request(by)}
      isDisabled={!canRespond}
      onClose={onClose}
      onSuccess={(data) => {
        if (!knownName) enteredName.set(by);
        confirmation.set(typeof successMessage === "string" ? successMessage : successMessage(data, by));
        onSuccess?.(data);
      }}
    >
      <PermissionNotice />
      {!knownName && <NameField value={name} onChange={setName} />}
      {children}
    </ChangeDialog>
  );
}
