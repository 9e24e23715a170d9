// The traces screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function TracesScreen(): ReactElement {
  return <Screen title="Traces">{null}</Screen>;
}
