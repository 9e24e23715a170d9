// The trace screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function TraceScreen(): ReactElement {
  return <Screen title="Trace">{null}</Screen>;
}
