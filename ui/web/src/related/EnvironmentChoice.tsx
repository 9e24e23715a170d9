// Lets the user resolve a starting point that exists in several environments.

import { Layers } from "lucide-react";
import type { ReactElement } from "react";
import { Button } from "../components/Button";
import { EmptyState } from "../components/status";

interface EnvironmentChoiceProps {
  choices: readonly string[];
  onChoose(environment: string): void;
}

export function EnvironmentChoice({ choices, onChoose }: EnvironmentChoiceProps): ReactElement {
  const buttons = choices.map((choice) => (
    <Button key={choice} onPress={() => onChoose(choice)}>
      {choice}
    </Button>
  ));
  return (
    <EmptyState icon={Layers} title="Choose an environment" action={buttons}>
      These labels match data in several environments.
    </EmptyState>
  );
}
