// The metrics screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function MetricsScreen(): ReactElement {
  return <Screen title="Metrics">{null}</Screen>;
}
