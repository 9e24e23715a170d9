// The page of an invitation link, on which a user chooses a password.

import { useMutation, useQuery } from "@tanstack/react-query";
import { type ReactElement, useState } from "react";
import { Form } from "react-aria-components";
import { fetchApi } from "../api/client";
import { authorization } from "../api/credentials";
import type { InvitedUser } from "../api/generated";
import { Button } from "../components/Button";
import { NewPasswordField, TextField } from "../components/inputs";
import { Notice } from "../components/status";
import { capitalize } from "../lib/format";

async function send(json: { secret: string; password?: string }): Promise<InvitedUser> {
  const request = { path: "/api/v1/session/invitation", method: "POST", json } as const;
  return (await fetchApi<InvitedUser>(request, { authorization: "" })).data;
}

/** Loads the application again, without the invitation in the URL. */
function leave(): void {
  history.replaceState(null, "", "overview");
  location.reload();
}

export default function AcceptInvitation({ secret }: { secret: string }): ReactElement {
  const [password, setPassword] = useState("");
  const user = useQuery({ queryKey: ["invitation", secret], queryFn: () => send({ secret }) });
  const acceptance = useMutation({
    mutationFn: () => send({ secret, password }),
    networkMode: "always",
    onSuccess: () => {
      authorization.set("");
      leave();
    },
  });
  const error = acceptance.error ?? user.error;

  return (
    <main className="centered-page">
      <Form
        className="sign-in panel stack"
        onSubmit={(event) => {
          event.preventDefault();
          acceptance.mutate();
        }}
      >
        <div className="row">
          <span className="logo" />
          <h1>Join Tricord</h1>
        </div>
        {user.data && (
          <>
            <TextField label="User name" autoComplete="username" value={user.data.name} isReadOnly />
            <NewPasswordField value={password} onChange={setPassword} autoFocus />
            <Button type="submit" variant="primary" isPending={acceptance.isPending}>
              Set password and sign in
            </Button>
          </>
        )}
        {error && <Notice tone="error">{capitalize(error.message)}</Notice>}
        {user.error && <Button onPress={leave}>Sign in</Button>}
      </Form>
    </main>
  );
}
