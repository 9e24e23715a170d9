// The Related panel.

import type { ReactElement } from "react";
import { SidePanel } from "../components/SidePanel";
import { setParams } from "../state/url";

export default function RelatedPanel(): ReactElement {
  return (
    <SidePanel label="Related" onClose={() => setParams({ related: undefined })}>
      {null}
    </SidePanel>
  );
}
