// The entry point of the UI.

import "./styles/theme.css";
import "./styles/base.css";
import "./state/theme";
import { QueryClientProvider } from "@tanstack/react-query";
import { createRoot } from "react-dom/client";
import { queryClient } from "./api/useApi";
import { App } from "./app/App";
import { DiscardDialog } from "./app/DiscardDialog";
import { ErrorBoundary } from "./app/ErrorBoundary";
import { prefetchFirstScreen } from "./app/startup";
import "./app/sharedModules";

// The components report the errors, such as a missing session or an invalid search.
prefetchFirstScreen().catch(() => {});

createRoot(document.getElementById("root") as HTMLElement).render(
  <QueryClientProvider client={queryClient}>
    <ErrorBoundary>
      <App />
      <DiscardDialog />
    </ErrorBoundary>
  </QueryClientProvider>,
);
