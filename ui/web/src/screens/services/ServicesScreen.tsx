// The list of services.

import type { ReactElement } from "react";
import { SearchInput } from "../../components/inputs";
import { Screen } from "../../components/Screen";
import { setParams, useParam } from "../../state/url";
import { ServicesPanel } from "./ServicesPanel";

export default function ServicesScreen(): ReactElement {
  const filter = useParam("filter");
  const setFilter = (text: string): void => setParams({ filter: text }, { replace: true });
  return (
    <Screen title="Services">
      <ServicesPanel
        filter={filter}
        actions={<SearchInput label="Filter services" value={filter} onChange={setFilter} />}
      />
    </Screen>
  );
}
