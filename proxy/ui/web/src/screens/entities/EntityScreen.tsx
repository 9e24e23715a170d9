import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function EntityScreen(): ReactElement {
  return <Screen title="Entity">{null}</Screen>;
}
