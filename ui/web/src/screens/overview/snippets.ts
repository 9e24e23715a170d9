// The configuration that sends data to this server. Credentials appear only as variables and file names.

import { quote, quoteShell } from "../../lib/escape";

export const SAMPLE_METRIC = "temperature_celsius";

export interface SnippetTarget {
  /** The URL that accepts writes, without a trailing slash. */
  url: string;
  tenant: string;
  /** The kind of credentials that the server needs. */
  scheme?: "Bearer" | "Basic";
}

export interface Snippet {
  label: string;
  description: string;
  render(target: SnippetTarget): string;
}

function lines(...items: (string | false | undefined)[]): string {
  return items.filter(Boolean).join("\n");
}

function curl({ url, tenant, scheme }: SnippetTarget): string {
  return lines(
    `curl ${quoteShell(`${url}/api/v1/import/prometheus`)} \\`,
    `  -H ${quoteShell(`X-Scope-OrgID: ${tenant}`)} \\`,
    scheme === "Bearer" && '  -H "Authorization: Bearer $TRICORD_TOKEN" \\',
    scheme === "Basic" && '  -u "$TRICORD_USER:$TRICORD_PASSWORD" \\',
    `  --data-binary '${SAMPLE_METRIC}{room="kitchen"} 21.5'`,
  );
}

/** The environment variable with the credentials of each scheme. */
const CREDENTIAL_VARIABLES = { Bearer: "TRICORD_TOKEN", Basic: "TRICORD_BASE64_USER_AND_PASSWORD" };

function sdk({ url, tenant, scheme }: SnippetTarget): string {
  const credentials = scheme ? `",authorization=${scheme}%20$${CREDENTIAL_VARIABLES[scheme]}"` : "";
  return lines(
    "export OTEL_SERVICE_NAME=my-service",
    "export OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf",
    `export OTEL_EXPORTER_OTLP_ENDPOINT=${quoteShell(url)}`,
    `export OTEL_EXPORTER_OTLP_HEADERS=${quoteShell(`x-scope-orgid=${encodeURIComponent(tenant)}`)}${credentials}`,
  );
}

function collector({ url, tenant, scheme }: SnippetTarget): string {
  return lines(
    "exporters:",
    "  otlphttp/tricord:",
    `    endpoint: ${quote(url)}`,
    "    headers:",
    `      X-Scope-OrgID: ${quote(tenant)}`,
    scheme && `      Authorization: "${scheme} \${env:${CREDENTIAL_VARIABLES[scheme]}}"`,
    "service:",
    "  pipelines:",
    ...["metrics", "logs", "traces"].map(
      (name) => `    ${name}: {receivers: [otlp], exporters: [otlphttp/tricord]}`,
    ),
  );
}

function prometheus({ url, tenant, scheme }: SnippetTarget): string {
  return lines(
    "remote_write:",
    `  - url: ${quote(`${url}/api/v1/write`)}`,
    `    headers: {X-Scope-OrgID: ${quote(tenant)}}`,
    scheme === "Bearer" && "    authorization: {credentials_file: TOKEN_FILE}",
    scheme === "Basic" && "    basic_auth: {username: USER, password_file: PASSWORD_FILE}",
    "    send_exemplars: true",
    "    send_native_histograms: true",
  );
}

function alloy({ url, tenant, scheme }: SnippetTarget): string {
  return lines(
    'loki.write "tricord" {',
    "  endpoint {",
    `    url = ${quote(`${url}/loki/api/v1/push`)}`,
    `    tenant_id = ${quote(tenant)}`,
    scheme === "Bearer" && '    bearer_token_file = "TOKEN_FILE"',
    scheme === "Basic" &&
      '    basic_auth {\n      username = "USER"\n      password_file = "PASSWORD_FILE"\n    }',
    "  }",
    "}",
  );
}

function pyroscope({ url, tenant, scheme }: SnippetTarget): string {
  return lines(
    scheme && "import os",
    "import pyroscope\n",
    "pyroscope.configure(",
    '    application_name="my-service",',
    `    server_address=${quote(url)},`,
    `    tenant_id=${quote(tenant)},`,
    scheme === "Bearer" && '    http_headers={"Authorization": "Bearer " + os.environ["TRICORD_TOKEN"]},',
    scheme === "Basic" && '    basic_auth_username=os.environ["TRICORD_USER"],',
    scheme === "Basic" && '    basic_auth_password=os.environ["TRICORD_PASSWORD"],',
    ")",
  );
}

export const SNIPPETS = {
  curl: { label: "curl", description: "Run this in a shell to send one sample.", render: curl },
  sdk: {
    label: "OpenTelemetry SDK",
    description: "Set these variables for an instrumented application.",
    render: sdk,
  },
  collector: {
    label: "Collector",
    description: "Add this exporter to the configuration of the OpenTelemetry Collector.",
    render: collector,
  },
  prometheus: { label: "Prometheus", description: "Add this to prometheus.yml.", render: prometheus },
  alloy: {
    label: "Alloy",
    description: "Forward logs to this component. Other Loki clients use the same URL.",
    render: alloy,
  },
  pyroscope: {
    label: "Pyroscope SDK",
    description: "Send profiles from Python with the pyroscope-io package. Other SDKs use the same address.",
    render: pyroscope,
  },
} satisfies Record<string, Snippet>;
