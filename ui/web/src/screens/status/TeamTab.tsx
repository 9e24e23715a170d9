// Turns sign-in on, and lists, invites and removes users.

import { Ellipsis, UserPlus, Users } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { UserList, UserSummary } from "../../api/generated";
import { useApi } from "../../api/useApi";
import { Button, IconButton } from "../../components/Button";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { ActionMenu } from "../../components/Overlay";
import { QueryPanel } from "../../components/Panel";
import { EmptyState, Notice } from "../../components/status";
import { capitalize } from "../../lib/format";
import { useIsClusterAdmin } from "../../state/session";
import { ExportButton } from "../setup/buttons";
import { TeamDialog, type TeamTask, USERS_PATH } from "./TeamDialog";

function describeState({ has_password, invitation_expires }: UserSummary): string {
  if (has_password) return "Active";
  return (invitation_expires ?? 0) > Date.now() / 1000 ? "Invited" : "Invitation expired";
}

const COLUMNS: readonly TableColumn<UserSummary>[] = [
  textColumn("Name", "minmax(90px, 2fr)", ({ name }) => name),
  textColumn("Role", "minmax(70px, 1fr)", ({ role }) => capitalize(role)),
  textColumn("Tenants", "minmax(60px, 1fr)", ({ tenants }) =>
    tenants.includes("*") ? "All" : tenants.join(", "),
  ),
  textColumn("State", "minmax(60px, 1fr)", describeState),
];

export function TeamTab(): ReactElement {
  if (useIsClusterAdmin()) return <TeamPanel />;
  return (
    <EmptyState icon={Users} title="The team is managed by administrators">
      Inviting a teammate requires the admin permission for all tenants.
    </EmptyState>
  );
}

function TeamPanel(): ReactElement {
  const query = useApi<UserList>({ path: USERS_PATH });
  const [task, setTask] = useState<TeamTask>();
  const list = query.response?.data;

  const actions = list && list.sign_in !== "off" && (
    <>
      <ExportButton file="access.yaml" text={list.export} />
      <Button icon={UserPlus} onPress={() => setTask({ kind: "invite" })}>
        Invite teammate
      </Button>
    </>
  );
  return (
    <>
      <QueryPanel title="Team" query={query} actions={actions} className="fill" isFlush>
        {(list) =>
          list.sign_in === "off" ? (
            <SignInOff list={list} onStart={setTask} />
          ) : (
            <UserTable list={list} onStart={setTask} />
          )
        }
      </QueryPanel>
      {task && <TeamDialog key={task.kind} task={task} onChange={setTask} />}
    </>
  );
}

interface TeamProps {
  list: UserList;
  onStart(task: TeamTask): void;
}

function SignInOff({ list: { read_only_reason }, onStart }: TeamProps): ReactElement {
  const button = (
    <Button variant="primary" onPress={() => onStart({ kind: "enable" })}>
      Turn sign-in on
    </Button>
  );
  return (
    <EmptyState icon={Users} title="Sign-in is off" action={!read_only_reason && button}>
      Everyone who can reach this server is an administrator.{" "}
      {read_only_reason
        ? `${capitalize(read_only_reason)}.`
        : "Create your own account, and then invite teammates."}
    </EmptyState>
  );
}

function UserTable({ list, onStart }: TeamProps): ReactElement {
  const actionColumn: TableColumn<UserSummary> = {
    header: "Actions",
    width: "72px",
    render: (user) => (
      <ActionMenu
        trigger={<IconButton icon={Ellipsis} label={`Actions for ${user.name}`} isSmall />}
        actions={[
          { label: "Change role", run: () => onStart({ kind: "change", user }) },
          {
            label: user.has_password ? "Reset password" : "Invite again",
            run: () => onStart({ kind: "renew", user }),
          },
          { label: "Remove", run: () => onStart({ kind: "remove", user }) },
        ]}
      />
    ),
  };
  const changeSenders = (
    <Button onPress={() => onStart({ kind: "senders", allowsAnonymous: !list.anonymous_writes })}>
      Change
    </Button>
  );

  return (
    <>
      {list.sign_in === "store" && (
        <Notice tone={list.anonymous_writes ? "warning" : "neutral"} action={changeSenders}>
          Clients{" "}
          {list.anonymous_writes ? "may send data without credentials" : "need credentials to send data"}.
        </Notice>
      )}
      {list.file_users.length > 0 && (
        <Notice>
          These users come from the web configuration, and are read-only: {list.file_users.join(", ")}
        </Notice>
      )}
      <DataTable
        label="Users"
        columns={[...COLUMNS, actionColumn]}
        rows={list.users}
        rowKey={({ name }) => name}
        sortParam="sort"
      />
    </>
  );
}
