// The services screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function ServicesScreen(): ReactElement {
  return <Screen title="Services">{null}</Screen>;
}
