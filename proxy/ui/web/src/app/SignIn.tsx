// The sign-in form, for a token or a password.

import { type ReactElement, useState } from "react";
import { Form } from "react-aria-components";
import { ApiError, sendRequest } from "../api/client";
import { authorization, basicAuthorization, bearerAuthorization, isSignInRequired } from "../api/credentials";
import { Button } from "../components/Button";
import { SegmentedControl, TextField } from "../components/inputs";
import { Notice } from "../components/status";

const METHODS = [
  { value: "token", label: "Token" },
  { value: "password", label: "Password" },
] as const;

export function SignIn(): ReactElement {
  const [method, setMethod] = useState<"token" | "password">("token");
  const [failure, setFailure] = useState("");

  async function signIn(form: FormData): Promise<void> {
    const [user, secret] = [String(form.get("user")), String(form.get("secret"))];
    const credentials = method === "token" ? bearerAuthorization(secret) : basicAuthorization(user, secret);
    try {
      await sendRequest({ path: "/api/v1/whoami" }, { authorization: credentials });
      authorization.set(credentials);
      isSignInRequired.set(false);
    } catch (error) {
      const rejection =
        method === "token"
          ? "The token is invalid, expired or revoked."
          : "The user name or password is incorrect.";
      setFailure(error instanceof ApiError && error.status !== 401 ? error.message : rejection);
    }
  }

  return (
    <main className="centered-page">
      <Form
        className="sign-in panel stack"
        onSubmit={(event) => {
          event.preventDefault();
          signIn(new FormData(event.currentTarget));
        }}
      >
        <div className="row">
          <span className="logo" />
          <h1>Sign in to Tricord</h1>
        </div>
        <SegmentedControl label="Sign-in method" options={METHODS} value={method} onChange={setMethod} />
        {method === "password" && (
          <TextField label="User name" name="user" autoComplete="username" isRequired />
        )}
        <TextField
          key={method}
          label={method === "token" ? "API token" : "Password"}
          name="secret"
          type="password"
          autoComplete={method === "token" ? "off" : "current-password"}
          autoFocus={method === "token"}
          isRequired
        />
        {failure && <Notice tone="error">{failure}</Notice>}
        <Button type="submit" variant="primary">
          Sign in
        </Button>
        <p className="secondary">Your credentials stay in this browser tab.</p>
      </Form>
    </main>
  );
}
