// The buttons that investigate, export, mark and annotate an incident.

import { BellOff, Download, MessageSquarePlus, ScanSearch, Undo2 } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { Incident } from "../../api/generated";
import { incidentPath } from "../../api/incidents";
import { Button } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { TextField } from "../../components/inputs";
import { Link } from "../../components/Link";
import { useDownload } from "../../components/useDownload";
import { rangeParams } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import { ActionButton, ActionDialog, useResponderName } from "../on-call/responder";
import { incidentRange } from "./incidents";

interface IncidentDialogProps {
  /** The API path of the incident. */
  path: string;
  onClose(): void;
}

/** Returns a link to the analysis of the time at which the incident was opened. */
function investigateHref(incident: Incident): string {
  const { environment } = incident.cause.entity;
  const range = rangeParams(incidentRange(incident, Date.now()));
  return screenHref("investigate", { ...range, at: incident.opened, env: environment });
}

export function IncidentActions({ incident }: { incident: Incident }): ReactElement {
  const [dialog, setDialog] = useState<"mark" | "unmark">();
  const [download, downloadDialog] = useDownload();
  const path = incidentPath(incident.id);
  const close = (): void => setDialog(undefined);
  const exportMarkdown = (): void =>
    download({ path, params: { format: "markdown" } }, `incident-${incident.id}.md`);

  return (
    <div className="row wrap">
      <Link className="button default" href={() => investigateHref(incident)}>
        <ScanSearch />
        Investigate
      </Link>
      <Button icon={Download} onPress={exportMarkdown}>
        Export Markdown
      </Button>
      {incident.expected_until === undefined ? (
        <ActionButton icon={BellOff} onPress={() => setDialog("mark")}>
          Mark as expected
        </ActionButton>
      ) : (
        <ActionButton icon={Undo2} onPress={() => setDialog("unmark")}>
          Undo expected
        </ActionButton>
      )}
      {dialog === "mark" && <MarkDialog path={path} onClose={close} />}
      {dialog === "unmark" && (
        <ChangeDialog
          title="Remove the mark?"
          submitLabel="Remove mark"
          request={{ path: `${path}/expected`, method: "DELETE" }}
          onClose={close}
        >
          <p>This problem can then open incidents again.</p>
        </ChangeDialog>
      )}
      {downloadDialog}
    </div>
  );
}

function MarkDialog({ path, onClose }: IncidentDialogProps): ReactElement {
  const [text, setText] = useState("");
  return (
    <ActionDialog
      title="Mark as expected"
      submitLabel="Mark as expected"
      request={(by) => ({
        path: `${path}/expected`,
        method: "PUT",
        json: { text, by },
      })}
      onClose={onClose}
    >
      <p>
        This resolves the incident. For 30 days, the same problem opens no incident unless its harm doubles.
      </p>
      <TextField label="Reason" placeholder="Optional" value={text} onChange={setText} />
    </ActionDialog>
  );
}

export function AddNoteButton({ incident }: { incident: Incident }): ReactElement {
  const [isOpen, setIsOpen] = useState(false);
  return (
    <>
      <ActionButton icon={MessageSquarePlus} onPress={() => setIsOpen(true)}>
        Add note
      </ActionButton>
      {isOpen && <NoteDialog path={incidentPath(incident.id)} onClose={() => setIsOpen(false)} />}
    </>
  );
}

function NoteDialog({ path, onClose }: IncidentDialogProps): ReactElement {
  const [text, setText] = useState("");
  const hasName = useResponderName() !== "";
  return (
    <ActionDialog
      title="Add a note"
      submitLabel="Add note"
      request={(by) => ({ path: `${path}/notes`, method: "POST", json: { text, by } })}
      onClose={onClose}
    >
      <TextField
        label="Note"
        rows={4}
        value={text}
        onChange={setText}
        validate={() => (text.trim() ? undefined : "Enter the text of the note.")}
        autoFocus={hasName}
      />
    </ActionDialog>
  );
}
