// Identifies the user, and shows either the sign-in form or the application.

import { useQuery } from "@tanstack/react-query";
import { Lock } from "lucide-react";
import { type ReactElement, type ReactNode, useEffect } from "react";
import { isSignInRequired } from "../api/credentials";
import { CALLBACK_SCREEN, finishOidcSignIn, signOut, useInvitationSecret } from "../api/signIn";
import { queryClient } from "../api/useApi";
import { Button } from "../components/Button";
import { EmptyState } from "../components/status";
import { lazyComponent } from "../lib/lazyComponent";
import { useStore } from "../lib/store";
import { IdentityContext } from "../state/session";
import { useScreenName } from "../state/url";
import { Shell } from "./Shell";
import { SignIn } from "./SignIn";
import { SCREENS, toScreenName } from "./screens";
import { IDENTITY_QUERY } from "./startup";

const AcceptInvitation = lazyComponent(() => import("./AcceptInvitation"));

export function App(): ReactNode {
  const invitation = useInvitationSecret();
  const isSignedOut = useStore(isSignInRequired);
  const screen = useScreenName();
  const isCallback = screen === CALLBACK_SCREEN;
  useEffect(() => void (isCallback && finishOidcSignIn()), [isCallback]);
  if (isCallback) return undefined;
  if (invitation) return <AcceptInvitation secret={invitation} />;

  // The screen's code loads while the server identifies the user.
  SCREENS[toScreenName(screen)].component.preload();
  return isSignedOut ? <SignIn /> : <SignedInApp />;
}

function SignedInApp(): ReactNode {
  const { data, error, refetch } = useQuery(IDENTITY_QUERY);
  // The next user must not see the previous user's results.
  useEffect(() => () => queryClient.clear(), []);

  if (data && !data.rights.includes("read")) return <NoAccess name={data.name} />;
  if (data) {
    return (
      <IdentityContext value={data}>
        <Shell />
      </IdentityContext>
    );
  }
  return (
    error && (
      <main className="centered-page">
        <EmptyState title="Tricord is unavailable" action={<Button onPress={() => refetch()}>Retry</Button>}>
          {error.message}
        </EmptyState>
      </main>
    )
  );
}

function NoAccess({ name }: { name: string | null }): ReactElement {
  return (
    <main className="centered-page">
      <EmptyState
        icon={Lock}
        title={`${name ?? "This credential"} cannot read any tenant`}
        action={<Button onPress={signOut}>Sign out</Button>}
      >
        The web UI needs the read permission. Ask an administrator to grant it, or sign in with other
        credentials.
      </EmptyState>
    </main>
  );
}
