// The dialogs of the Team tab.

import { type ReactElement, useState } from "react";
import type { Invitation, UserRole, UserSummary } from "../../api/generated";
import { invitationUrl } from "../../api/signIn";
import { queryClient } from "../../api/useApi";
import { CopyButton } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { NewPasswordField, SelectField, type SelectOption, TextField } from "../../components/inputs";
import { ModalDialog } from "../../components/Overlay";
import { Notice } from "../../components/status";
import { useIdentity, useTenant } from "../../state/session";

export const USERS_PATH = "/api/v1/admin/users";
const SIGN_IN_PATH = "/api/v1/admin/sign-in";
const SCOPE = "Cluster-wide change";
const LOOPBACK_HOST = /^(localhost|127\.[\d.]+|\[::1\])$/;

const ROLES: readonly SelectOption<UserRole>[] = [
  { value: "viewer", label: "Viewer: reads data" },
  { value: "editor", label: "Editor: also sends data and responds to alerts" },
  { value: "administrator", label: "Administrator: also changes the configuration" },
];

export type TeamTask =
  | { kind: "enable" | "invite" }
  | { kind: "change" | "renew" | "remove"; user: UserSummary }
  | { kind: "senders"; allowsAnonymous: boolean }
  | { kind: "link"; name: string; invitation: Invitation };

/** Shows the next dialog, or none. */
type TaskSetter = (task: TeamTask | undefined) => void;

function userPath(name: string): string {
  return `${USERS_PATH}/${encodeURIComponent(name.trim())}`;
}

export function TeamDialog({ task, onChange }: { task: TeamTask; onChange: TaskSetter }): ReactElement {
  const common = { scope: SCOPE, onClose: () => onChange(undefined) };
  const { name: ownName } = useIdentity();
  switch (task.kind) {
    case "enable":
      return <EnableDialog onChange={onChange} />;
    case "invite":
      return <GrantDialog onChange={onChange} />;
    case "change":
      return <GrantDialog user={task.user} onChange={onChange} />;
    case "link":
      return <LinkDialog name={task.name} invitation={task.invitation} onClose={common.onClose} />;
    case "renew":
      return (
        <ChangeDialog<Invitation>
          {...common}
          title={`New link for ${task.user.name}`}
          submitLabel="Create link"
          request={{ path: `${userPath(task.user.name)}/invitation`, method: "POST" }}
          onSuccess={(invitation) => {
            // The user's own session has ended, so the sign-in form would replace the dialog with the link.
            if (task.user.name === ownName) location.assign(invitationUrl(invitation.secret));
            else onChange({ kind: "link", name: task.user.name, invitation });
          }}
        >
          <p>Whoever opens the link chooses this user's password.</p>
          <p>The current password, its sessions and earlier links stop working immediately.</p>
        </ChangeDialog>
      );
    case "remove":
      return (
        <ChangeDialog
          {...common}
          title={`Remove ${task.user.name}`}
          submitLabel="Remove"
          request={{ path: userPath(task.user.name), method: "DELETE" }}
        >
          <p>The user is signed out, and cannot sign in again.</p>
        </ChangeDialog>
      );
    case "senders":
      return (
        <ChangeDialog
          {...common}
          title={
            task.allowsAnonymous ? "Accept data without credentials" : "Require credentials for sending data"
          }
          submitLabel="Apply"
          request={{ path: SIGN_IN_PATH, method: "PUT", json: { anonymous_writes: task.allowsAnonymous } }}
        >
          <p>
            {task.allowsAnonymous
              ? "Everyone who can reach this server can then send data to any tenant."
              : "Clients without credentials get status 401 and drop their data. Give each a token from the Tokens tab first."}
          </p>
        </ChangeDialog>
      );
  }
}

function EnableDialog({ onChange }: { onChange: TaskSetter }): ReactElement {
  const [name, setName] = useState("");
  const [password, setPassword] = useState("");

  const json = { administrator: { name: name.trim(), password }, anonymous_writes: true };
  return (
    <ChangeDialog
      title="Create your account"
      submitLabel="Turn sign-in on"
      scope={SCOPE}
      request={{ path: SIGN_IN_PATH, method: "PUT", json }}
      onSuccess={() => queryClient.invalidateQueries({ queryKey: ["whoami"] })}
      onClose={() => onChange(undefined)}
    >
      <TextField
        label="User name"
        autoComplete="username"
        value={name}
        onChange={setName}
        autoFocus
        isRequired
      />
      <NewPasswordField value={password} onChange={setPassword} />
      <Notice>
        You become the first administrator. Grafana and other readers will need a token from the Tokens tab.
        Clients that send data keep working.
      </Notice>
    </ChangeDialog>
  );
}

function GrantDialog({ user, onChange }: { user?: UserSummary; onChange: TaskSetter }): ReactElement {
  const currentTenant = useTenant();
  const [name, setName] = useState(user?.name ?? "");
  const [role, setRole] = useState(user?.role ?? "editor");
  const [tenants, setTenants] = useState(user?.tenants.join(", ") ?? currentTenant);

  const json = { role, tenants: tenants.split(/[\s,|]+/).filter(Boolean) };
  return (
    <ChangeDialog<Invitation>
      title={user ? `Change the role of ${name}` : "Invite a teammate"}
      submitLabel={user ? "Save" : "Create link"}
      scope={SCOPE}
      request={{ path: userPath(name), method: user ? "PUT" : "POST", json }}
      onSuccess={(invitation) => user || onChange({ kind: "link", name: name.trim(), invitation })}
      onClose={() => onChange(undefined)}
    >
      {!user && (
        <TextField label="User name or email address" value={name} onChange={setName} autoFocus isRequired />
      )}
      <SelectField label="Role" options={ROLES} value={role} onChange={setRole} />
      <TextField
        label="Tenants, separated by commas, or * for all"
        value={tenants}
        onChange={setTenants}
        isRequired
      />
    </ChangeDialog>
  );
}

function LinkDialog(props: { name: string; invitation: Invitation; onClose(): void }): ReactElement {
  const url = invitationUrl(props.invitation.secret);
  const endDate = new Date(props.invitation.expires * 1000).toISOString().slice(0, 10);
  return (
    <ModalDialog title={`Send this link to ${props.name}`} isForm onClose={props.onClose}>
      <div className="stack">
        <p>It works once, until {endDate}, and cannot be shown again.</p>
        <pre className="code-block status-link">{url}</pre>
        {LOOPBACK_HOST.test(location.hostname) && (
          <Notice>
            This address works only on this computer. For others, start Tricord with{" "}
            <code className="truncate">--http-listen</code> on an address that they can reach, and put that
            into the link.
          </Notice>
        )}
        <div className="row">
          <CopyButton label="Copy link" getText={() => url} />
        </div>
      </div>
    </ModalDialog>
  );
}
