// Renders the dialogs and confirmations of on-call actions.

import { CircleCheck } from "lucide-react";
import { type ReactElement, useEffect } from "react";
import { useStore } from "../../lib/store";
import { useParam } from "../../state/url";
import { closeDialog, confirmation, currentDialog } from "./dialogs";
import { SilenceForm } from "./SilenceForm";
import "./onCall.css";

const CONFIRMATION_DISPLAY_MS = 4000;

export function ActionHost(): ReactElement {
  const [dialog, message] = [useStore(currentDialog), useStore(confirmation)];
  const [matchers, comment] = [useParam("silence"), useParam("comment")];
  // A dialog or a confirmation must not reappear on another screen or for another tenant.
  useEffect(
    () => () => {
      closeDialog();
      confirmation.set("");
    },
    [],
  );
  useEffect(() => {
    const timer = message ? setTimeout(confirmation.set, CONFIRMATION_DISPLAY_MS, "") : undefined;
    return () => clearTimeout(timer);
  }, [message]);
  return (
    <>
      {dialog}
      {matchers && <SilenceForm key={matchers} initialMatchers={matchers} initialComment={comment} />}
      <div className="on-call-confirmation row" role="status">
        {message && <CircleCheck />}
        {message}
      </div>
    </>
  );
}
