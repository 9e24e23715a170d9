// The logs screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function LogsScreen(): ReactElement {
  return <Screen title="Logs">{null}</Screen>;
}
