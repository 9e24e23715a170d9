// The buttons that add, edit, delete and export the entries of the configuration store.

import { Download, Pencil, Plus, Trash2 } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import type { SetupEntry, SetupList } from "../../api/generated";
import { Button, type ButtonVariant, IconButton } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { downloadFile } from "../../lib/browser";
import { EntryForm } from "./EntryForm";
import type { SetupSection } from "./sections";

interface SectionProps {
  section: SetupSection;
  list: SetupList;
}

export function AddEntryButton(
  props: SectionProps & { variant?: ButtonVariant; onSuccess?(): void },
): ReactElement {
  const [isOpen, setIsOpen] = useState(false);
  return (
    <>
      <Button variant={props.variant} icon={Plus} onPress={() => setIsOpen(true)}>
        Add {props.section.noun}
      </Button>
      {isOpen && <EntryForm {...props} onClose={() => setIsOpen(false)} />}
    </>
  );
}

export function EntryButtons({ section, list, entry }: SectionProps & { entry: SetupEntry }): ReactNode {
  const [dialog, setDialog] = useState<"edit" | "delete">();
  const close = (): void => setDialog(undefined);
  if (list.read_only_reason) return null;

  return (
    <>
      <IconButton icon={Pencil} label={`Edit ${entry.name}`} onPress={() => setDialog("edit")} />
      <IconButton icon={Trash2} label={`Delete ${entry.name}`} onPress={() => setDialog("delete")} />
      {dialog === "edit" && <EntryForm section={section} list={list} entry={entry} onClose={close} />}
      {dialog === "delete" && (
        <ChangeDialog
          title={`Delete ${entry.name}`}
          submitLabel="Delete"
          scope={`Tenant: ${list.tenant}`}
          request={{
            path: `${section.path}/${encodeURIComponent(entry.name)}`,
            method: "DELETE",
            ifMatch: entry.etag,
          }}
          onClose={close}
        >
          <p>{section.deletionEffect}</p>
        </ChangeDialog>
      )}
    </>
  );
}

export function ExportButton({ file, text }: { file: string; text: string }): ReactElement {
  return (
    <IconButton
      icon={Download}
      label={`Export as ${file}, without secrets`}
      onPress={() => downloadFile(file, new Blob([text], { type: "application/yaml" }))}
    />
  );
}

/** The buttons in the header of a section's panel. */
export function SectionButtons({ section, list }: SectionProps): ReactElement {
  return (
    <>
      {list.entries.length > 0 && <ExportButton file={section.exportFile} text={list.export} />}
      {!list.read_only_reason && <AddEntryButton section={section} list={list} />}
    </>
  );
}
