// The content of the Views menu, which saves the current screen and opens, shares and deletes saved views.

import { Link2, Trash2 } from "lucide-react";
import { type ReactElement, useState } from "react";
import { Form } from "react-aria-components";
import { ApiError } from "../api/client";
import type { SavedView, SavedViewList } from "../api/generated";
import { useLiveApi } from "../api/useApi";
import { toViewDefinition, viewHref, viewListRequest, viewPath } from "../api/views";
import { Button, CopyButton, IconButton } from "../components/Button";
import { useChange } from "../components/ChangeDialog";
import { TextField } from "../components/inputs";
import { Link } from "../components/Link";
import { QueryResult } from "../components/Panel";
import { Notice } from "../components/status";
import { capitalize } from "../lib/format";
import { formatDateTime } from "../lib/time";
import { useIdentity, useTenant } from "../state/session";
import { useTimeZone } from "../state/timeRange";
import { useScreenName } from "../state/url";
import { SCREENS, toScreenName } from "./screens";

export default function SavedViews({ onOpen }: { onOpen(): void }): ReactElement {
  const request = viewListRequest(useTenant());
  const list = useLiveApi<SavedViewList>(request);
  const canChange = useIdentity().rights.some((right) => right === "admin" || right === "write");
  const [deleted, setDeleted] = useState<SavedView>();
  const deletion = useChange<SavedView>(setDeleted);
  const undo = useChange(() => setDeleted(undefined));
  if (!request) return <p className="secondary">Select a single tenant to use saved views.</p>;

  function restore({ name, screen, query }: SavedView): void {
    undo.mutate({ path: viewPath(name), method: "PUT", json: { screen, query }, isCreateOnly: true });
  }
  function remove({ name }: SavedView): void {
    undo.reset();
    deletion.mutate({ path: viewPath(name), method: "DELETE" });
  }

  const error = deletion.error ?? undo.error;
  return (
    <div className="saved-views stack">
      {canChange ? <SaveForm /> : <p className="secondary">Saving a view requires the write permission.</p>}
      {error && <Notice tone="error">{capitalize(error.message)}</Notice>}
      {deleted && (
        <Notice action={<Button onPress={() => restore(deleted)}>Undo</Button>}>
          Deleted {deleted.name}
        </Notice>
      )}
      {/* The list must not flicker each time it is polled. */}
      <QueryResult query={{ ...list, isLoading: list.isLoading && !list.response }} skeletonHeight={28}>
        {({ views }) => (
          <div className="choice-list">
            {views.length === 0 && <p className="secondary">This tenant has no saved views.</p>}
            {views.map((view) => (
              <ViewRow
                key={view.name}
                view={view}
                onOpen={onOpen}
                onDelete={canChange ? remove : undefined}
              />
            ))}
          </div>
        )}
      </QueryResult>
    </div>
  );
}

function SaveForm(): ReactElement {
  const screen = toScreenName(useScreenName());
  const [name, setName] = useState("");
  const save = useChange(() => setName(""));
  const isTaken = save.error instanceof ApiError && save.error.status === 412;
  return (
    <Form
      className="section"
      onSubmit={(event) => {
        event.preventDefault();
        const json = toViewDefinition(screen, location.search);
        save.mutate({ path: viewPath(name.trim()), method: "PUT", json, isCreateOnly: !isTaken });
      }}
    >
      <TextField
        label="Name of the current view"
        value={name}
        onChange={(text) => {
          setName(text);
          save.reset();
        }}
      />
      {save.error && (
        <Notice tone={isTaken ? "warning" : "error"}>
          {isTaken ? "A view with this name exists." : capitalize(save.error.message)}
        </Notice>
      )}
      {/* A URL path cannot contain the segments `.` and `..`. */}
      <Button
        type="submit"
        variant="primary"
        isDisabled={/^\.{0,2}$/.test(name.trim())}
        isPending={save.isPending}
      >
        {isTaken ? "Replace view" : "Save view"}
      </Button>
    </Form>
  );
}

interface ViewRowProps {
  view: SavedView;
  onOpen(): void;
  onDelete?(view: SavedView): void;
}

function ViewRow({ view, onOpen, onDelete }: ViewRowProps): ReactElement {
  const href = viewHref(view, useTenant());
  const time = formatDateTime(view.updated * 1000, useTimeZone());
  const title = `${view.name}\nSaved ${time}${view.author ? ` by ${view.author}` : ""}`;
  return (
    <div className="list-row">
      <Link className="fill truncate" href={href} title={title} onClick={onOpen}>
        {view.name}
      </Link>
      <span className="secondary">{SCREENS[toScreenName(view.screen)].label}</span>
      <CopyButton
        icon={Link2}
        label={`Copy link to ${view.name}`}
        getText={() => new URL(href, location.href).href}
        isIconOnly
        isSmall
      />
      {onDelete && (
        <IconButton icon={Trash2} label={`Delete ${view.name}`} isSmall onPress={() => onDelete(view)} />
      )}
    </div>
  );
}
