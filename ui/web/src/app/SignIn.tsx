// The sign-in form, for single sign-on, a password or a token.

import { useMutation, useQuery } from "@tanstack/react-query";
import { type ReactElement, useState } from "react";
import { Form } from "react-aria-components";
import { ApiError, fetchApi } from "../api/client";
import { basicAuthorization, bearerAuthorization } from "../api/credentials";
import type { SignInMethod, SignInMethods } from "../api/generated";
import { signIn, signInFailure, startOidcSignIn } from "../api/signIn";
import { Button } from "../components/Button";
import { SegmentedControl, TextField } from "../components/inputs";
import { Notice } from "../components/status";
import { capitalize } from "../lib/format";
import { useStore } from "../lib/store";

const METHODS = {
  oidc: { label: "Single sign-on", rejection: "The provider rejected the sign-in." },
  password: { label: "Password", rejection: "The user name or password is incorrect." },
  token: { label: "Token", rejection: "The token is invalid, expired or revoked." },
};
/** An authenticating reverse proxy can accept credentials that Tricord does not know. */
const DEFAULT_METHODS: SignInMethod[] = ["password", "token"];

async function loadMethods(): Promise<SignInMethod[]> {
  const response = await fetchApi<SignInMethods>({ path: "/api/v1/session/methods" }, {}).catch(
    () => undefined,
  );
  return response?.data.methods?.length ? response.data.methods : DEFAULT_METHODS;
}

function submit(method: SignInMethod, form: FormData): Promise<void> {
  if (method === "oidc") return startOidcSignIn();

  const secret = String(form.get("secret"));
  const user = String(form.get("user"));
  return signIn(method === "token" ? bearerAuthorization(secret) : basicAuthorization(user, secret));
}

export function SignIn(): ReactElement | undefined {
  const { data: methods = [] } = useQuery({ queryKey: ["sign-in methods"], queryFn: loadMethods });
  const [selected, setSelected] = useState<SignInMethod>();
  const failure = useStore(signInFailure);
  const method = selected ?? methods[0];

  const attempt = useMutation({
    mutationFn: ({ method, form }: { method: SignInMethod; form: FormData }) => submit(method, form),
    networkMode: "always",
    // The variables contain the password.
    gcTime: 0,
    onMutate: () => signInFailure.set(""),
    onError: (error, { method }) => {
      const isRejected = error instanceof ApiError && error.status === 401;
      signInFailure.set(isRejected ? METHODS[method].rejection : error.message);
    },
  });
  if (!method) return undefined;

  return (
    <main className="centered-page">
      <Form
        className="sign-in panel stack"
        onSubmit={(event) => {
          event.preventDefault();
          attempt.mutate({ method, form: new FormData(event.currentTarget) });
        }}
      >
        <div className="row">
          <span className="logo" />
          <h1>Sign in to Tricord</h1>
        </div>
        {methods.length > 1 && (
          <SegmentedControl
            label="Sign-in method"
            options={methods.map((value) => ({ value, label: METHODS[value].label }))}
            value={method}
            onChange={setSelected}
          />
        )}
        {method === "password" && (
          <TextField label="User name" name="user" autoComplete="username" autoFocus isRequired />
        )}
        {method !== "oidc" && (
          <TextField
            key={method}
            label={method === "token" ? "API token" : "Password"}
            name="secret"
            type="password"
            autoComplete={method === "token" ? "off" : "current-password"}
            autoFocus={method === "token"}
            isRequired
          />
        )}
        {failure && <Notice tone="error">{capitalize(failure)}</Notice>}
        <Button type="submit" variant="primary" isPending={attempt.isPending}>
          {method === "oidc" ? "Continue to your identity provider" : "Sign in"}
        </Button>
      </Form>
    </main>
  );
}
