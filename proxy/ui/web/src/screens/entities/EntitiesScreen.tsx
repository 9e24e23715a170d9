import type { ReactElement } from "react";
import { Screen } from "../../components/Screen";

export default function EntitiesScreen(): ReactElement {
  return <Screen title="Entities">{null}</Screen>;
}
