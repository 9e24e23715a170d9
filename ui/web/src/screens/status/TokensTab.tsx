// Lists, creates and revokes the API tokens in the metadata group.

import { KeyRound, Plus } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { CreatedToken, Permission, TokenList, TokenSummary } from "../../api/generated";
import { useApi } from "../../api/useApi";
import { Age } from "../../components/Age";
import { Button, CopyButton, Toggle } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { TextField } from "../../components/inputs";
import { ModalDialog } from "../../components/Overlay";
import { QueryPanel } from "../../components/Panel";
import { EmptyState } from "../../components/status";
import { capitalize, NO_VALUE } from "../../lib/format";
import { useIdentity, useIsClusterAdmin, useTenant } from "../../state/session";

const TOKENS_PATH = "/api/v1/admin/tokens";
const PERMISSIONS: readonly Permission[] = ["read", "write", "admin"];

/** Returns a column with the latest time of a token's secrets. */
function timeColumn(header: string, field: "made" | "last_used"): TableColumn<TokenSummary> {
  const latest = ({ secrets }: TokenSummary): number =>
    Math.max(0, ...secrets.map((secret) => Date.parse(secret[field] ?? "") / 1000 || 0));
  return {
    header,
    width: "120px",
    isOptional: true,
    sortValue: latest,
    render: (token) => (latest(token) ? <Age time={latest(token)} /> : NO_VALUE),
  };
}

const COLUMNS: readonly TableColumn<TokenSummary>[] = [
  textColumn("Name", "minmax(100px, 1fr)", ({ name }) => name),
  textColumn("Tenants", "minmax(80px, 1fr)", ({ tenants }) => tenants.join(", ")),
  textColumn(
    "Permissions",
    "minmax(80px, 1fr)",
    ({ rights, origins }) => rights.join(", ") || `browser: ${origins.join(", ")}`,
  ),
  timeColumn("Created", "made"),
  timeColumn("Last used", "last_used"),
];

export function TokensTab(): ReactElement {
  const isAdmin = useIsClusterAdmin();
  const { authenticated } = useIdentity();
  if (isAdmin && authenticated) return <TokenPanel />;

  return (
    <EmptyState icon={KeyRound} title={isAdmin ? "Authentication is off" : "Tokens are for administrators"}>
      {isAdmin
        ? "To use tokens, turn sign-in on in the Team tab, or start Tricord with an access file (--access)."
        : "Managing tokens requires the admin permission for all tenants."}
    </EmptyState>
  );
}

function TokenPanel(): ReactElement {
  const query = useApi<TokenList>({ path: TOKENS_PATH });
  const [isCreating, setIsCreating] = useState(false);
  const [secret, setSecret] = useState("");
  const [revoked, setRevoked] = useState("");

  const revokeColumn: TableColumn<TokenSummary> = {
    header: "Actions",
    width: "96px",
    render: ({ name }) => (
      <Button variant="quiet" aria-label={`Revoke ${name}`} onPress={() => setRevoked(name)}>
        Revoke
      </Button>
    ),
  };
  return (
    <>
      <QueryPanel
        title="API tokens"
        note="Tokens in the access file are not listed"
        query={query}
        className="fill"
        isFlush
        actions={
          <Button icon={Plus} onPress={() => setIsCreating(true)}>
            New token
          </Button>
        }
      >
        {({ tokens }) =>
          tokens.length === 0 ? (
            <EmptyState icon={KeyRound} title="No tokens">
              Create a token for each client, such as a Collector or Grafana.
            </EmptyState>
          ) : (
            <DataTable
              label="Tokens"
              columns={[...COLUMNS, revokeColumn]}
              rows={tokens}
              rowKey={({ name }) => name}
              sortParam="sort"
            />
          )
        }
      </QueryPanel>
      {isCreating && <CreateDialog onCreate={setSecret} onClose={() => setIsCreating(false)} />}
      {secret && (
        <ModalDialog title="Copy the token" isForm onClose={() => setSecret("")}>
          <div className="stack">
            <p>Tricord stores only a hash, and cannot show the token again.</p>
            <pre className="code-block">{secret}</pre>
            <div className="row">
              <CopyButton label="Copy token" getText={() => secret} />
            </div>
          </div>
        </ModalDialog>
      )}
      {revoked && (
        <ChangeDialog
          title={`Revoke ${revoked}`}
          submitLabel="Revoke"
          scope="Cluster-wide change"
          request={{ path: `${TOKENS_PATH}/${encodeURIComponent(revoked)}`, method: "DELETE" }}
          onClose={() => setRevoked("")}
        >
          <p>
            Clients with this token get status 401 and drop the data that they send. This cannot be undone.
          </p>
        </ChangeDialog>
      )}
    </>
  );
}

function CreateDialog(props: { onCreate(secret: string): void; onClose(): void }): ReactElement {
  const [name, setName] = useState("");
  const [tenants, setTenants] = useState(useTenant());
  const [rights, setRights] = useState<readonly Permission[]>(["read"]);

  const json = { name: name.trim(), tenants: tenants.split(/[\s,]+/).filter(Boolean), rights };
  return (
    <ChangeDialog<CreatedToken>
      title="New token"
      submitLabel="Create"
      scope="Cluster-wide change"
      request={{ path: TOKENS_PATH, method: "POST", json }}
      isDisabled={rights.length === 0}
      onSuccess={({ token }) => props.onCreate(token)}
      onClose={props.onClose}
    >
      <TextField label="Name" placeholder="collector" value={name} onChange={setName} autoFocus isRequired />
      <TextField
        label="Tenants, separated by commas, or * for all"
        value={tenants}
        onChange={setTenants}
        isRequired
      />
      <div className="row">
        <span className="secondary">Permissions</span>
        {PERMISSIONS.map((right) => (
          <Toggle
            key={right}
            isSelected={rights.includes(right)}
            onChange={(isSelected) =>
              setRights(isSelected ? [...rights, right] : rights.filter((other) => other !== right))
            }
          >
            {capitalize(right)}
          </Toggle>
        ))}
      </div>
    </ChangeDialog>
  );
}
