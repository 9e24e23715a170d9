// Shows an error instead of a blank page if a part of the UI fails to load or to render.

import { CircleAlert } from "lucide-react";
import { Component, type ReactNode } from "react";
import { Button } from "../components/Button";
import { EmptyState } from "../components/status";

export class ErrorBoundary extends Component<{ children: ReactNode }, { error?: Error }> {
  override state: { error?: Error } = {};

  static getDerivedStateFromError(error: Error): { error: Error } {
    return { error };
  }

  override render(): ReactNode {
    if (!this.state.error) return this.props.children;
    // After a server upgrade, the files that an open page refers to no longer exist.
    const reload = <Button onPress={() => location.reload()}>Reload</Button>;
    return (
      <EmptyState icon={CircleAlert} title="This screen cannot be displayed" action={reload}>
        {this.state.error.message}
      </EmptyState>
    );
  }
}
