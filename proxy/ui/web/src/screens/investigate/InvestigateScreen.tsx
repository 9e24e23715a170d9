// The investigate screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function InvestigateScreen(): ReactElement {
  return <Screen title="Investigate">{null}</Screen>;
}
