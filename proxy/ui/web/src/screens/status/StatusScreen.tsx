// The status screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function StatusScreen(): ReactElement {
  return <Screen title="Status">{null}</Screen>;
}
