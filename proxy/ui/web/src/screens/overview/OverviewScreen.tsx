// The overview screen.

import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function OverviewScreen(): ReactElement {
  return <Screen title="Overview">{null}</Screen>;
}
