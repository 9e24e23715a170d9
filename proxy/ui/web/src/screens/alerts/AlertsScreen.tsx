// The alerts screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function AlertsScreen(): ReactElement {
  return <Screen title="Alerts">{null}</Screen>;
}
