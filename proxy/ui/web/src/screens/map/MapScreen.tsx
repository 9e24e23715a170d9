// The service map screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function MapScreen(): ReactElement {
  return <Screen title="Service map">{null}</Screen>;
}
