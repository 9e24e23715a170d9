// The service screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function ServiceScreen(): ReactElement {
  return <Screen title="Service">{null}</Screen>;
}
