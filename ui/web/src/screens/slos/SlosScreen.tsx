// The list of SLOs. The form for a new SLO is part of the URL, so that other screens can link to it.

import { Gauge, Lock, Plus } from "lucide-react";
import type { ReactElement } from "react";
import type { SloList } from "../../api/generated";
import { useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState, Notice } from "../../components/status";
import { entityHref } from "../../state/links";
import { useEnvironment, useIsAdmin } from "../../state/session";
import { openHref, screenHref, setParams, useParam } from "../../state/url";
import { SloForm } from "./SloForm";
import { SloTable } from "./SloTable";
import { NEW_SLO_FIELDS, SLOS_PATH } from "./slos";

export default function SlosScreen(): ReactElement {
  const query = useApi<SloList>({ path: SLOS_PATH });
  const names = query.response?.data.slos.map(({ name }) => name);
  const isAdmin = useIsAdmin();
  const isCreating = useParam("create") !== "";
  const newButton = (
    <Button icon={Plus} onPress={() => setParams({ create: 1 })}>
      New SLO
    </Button>
  );

  return (
    <Screen title="SLOs">
      {isCreating && !isAdmin && <Notice icon={Lock}>Creating an SLO requires the admin permission.</Notice>}
      <QueryPanel title="SLOs" actions={isAdmin && newButton} query={query} className="fill" isFlush>
        {({ slos }) =>
          slos.length > 0 ? (
            <SloTable slos={slos} />
          ) : (
            <EmptyState icon={Gauge} title="No SLOs yet">
              An SLO sets the share of a service's requests that must succeed. Its error budget is computed
              from the stored data at once.
            </EmptyState>
          )
        }
      </QueryPanel>
      {isCreating && isAdmin && names && <NewSloForm takenNames={names} />}
    </Screen>
  );
}

function NewSloForm({ takenNames }: { takenNames: readonly string[] }): ReactElement {
  const scope = {
    service: useParam("service"),
    namespace: useParam("namespace"),
    environment: useEnvironment(),
    endpoint: useParam("endpoint"),
  };
  return (
    <SloForm
      initialFields={{ ...NEW_SLO_FIELDS, ...scope }}
      takenNames={takenNames}
      onSuccess={({ name }) => openHref(entityHref({ kind: "slo", name }))}
      onClose={() => openHref(screenHref("slos"), { replace: true })}
    />
  );
}
