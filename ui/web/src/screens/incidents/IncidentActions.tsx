// The toolbar of an incident, and the dialogs that mark and annotate it.

import { BellOff, Download, Ellipsis, MessageSquarePlus, ScanSearch, Undo2 } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { Incident, OnCallPage } from "../../api/generated";
import { incidentPath } from "../../api/incidents";
import { IconButton } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { TextField } from "../../components/inputs";
import { Link } from "../../components/Link";
import { ActionMenu } from "../../components/Overlay";
import { useDownload } from "../../components/useDownload";
import { closeDialog, showDialog } from "../on-call/dialogs";
import { ActionButton, ActionDialog, useCanRespond, useResponderName } from "../on-call/responder";
import { IncidentResponse } from "./IncidentResponse";
import { investigateIncidentHref } from "./investigateLink";

export function IncidentActions(props: { incident: Incident; pages: readonly OnCallPage[] }): ReactElement {
  const { incident } = props;
  const [download, downloadDialog] = useDownload();
  const canRespond = useCanRespond();
  const path = incidentPath(incident.id);
  const isExpected = incident.expected_until !== undefined;

  const exportMarkdown = (): void =>
    download({ path, params: { format: "markdown" } }, `incident-${incident.id}.md`);
  const mark = isExpected
    ? { label: "Undo expected", icon: Undo2, run: () => showDialog(<UnmarkDialog path={path} />) }
    : { label: "Mark as expected", icon: BellOff, run: () => showDialog(<MarkDialog path={path} />) };

  return (
    <div className="incident-actions row wrap">
      <IncidentResponse {...props} />
      <Link className="button default" href={() => investigateIncidentHref(incident)}>
        <ScanSearch />
        Investigate
      </Link>
      <ActionMenu
        trigger={<IconButton variant="default" icon={Ellipsis} label="More actions" />}
        actions={[{ label: "Export Markdown", icon: Download, run: exportMarkdown }, canRespond && mark]}
      />
      {downloadDialog}
    </div>
  );
}

function UnmarkDialog({ path }: { path: string }): ReactElement {
  return (
    <ChangeDialog
      title="Remove the mark?"
      submitLabel="Remove mark"
      request={{ path: `${path}/expected`, method: "DELETE" }}
      onClose={closeDialog}
    >
      <p>This problem can then open incidents again.</p>
    </ChangeDialog>
  );
}

function MarkDialog({ path }: { path: string }): ReactElement {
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
    >
      <p>
        This resolves the incident. For 30 days, the same problem opens no incident unless its harm doubles.
      </p>
      <TextField label="Reason" placeholder="Optional" value={text} onChange={setText} />
    </ActionDialog>
  );
}

export function AddNoteButton({ incident }: { incident: Incident }): ReactElement {
  const dialog = <NoteDialog path={incidentPath(incident.id)} />;
  return (
    <ActionButton icon={MessageSquarePlus} onPress={() => showDialog(dialog)}>
      Add note
    </ActionButton>
  );
}

function NoteDialog({ path }: { path: string }): ReactElement {
  const [text, setText] = useState("");
  const hasName = useResponderName() !== "";
  return (
    <ActionDialog
      title="Add a note"
      submitLabel="Add note"
      request={(by) => ({ path: `${path}/notes`, method: "POST", json: { text, by } })}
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
