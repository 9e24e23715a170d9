//! A Kubernetes API server and its etcd on loopback. It stores objects and runs no pods.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tricord_testkit::{START_TIMEOUT, TestProcess, eventually, free_ports, http_client_builder};

pub(crate) const ADMIN_TOKEN: &str = "admin-token";

pub(crate) struct ControlPlane {
    pub(super) url: String,
    pub(super) api_server: TestProcess,
    _etcd: TestProcess,
    http: reqwest::Client,
}

/// Starts a program that `make test-all` installs from conda-forge into `environment`.
pub(super) fn start_program(
    environment: &str,
    name: &str,
    args: &[String],
    dir: &Path,
) -> Result<TestProcess> {
    let hint = || format!("run `make test-all`, which installs {name}");
    let cache = std::env::var("TRICORD_CACHE").context("TRICORD_CACHE is not set").with_context(hint)?;
    let binary = PathBuf::from(cache).join(environment).join("bin").join(name);
    TestProcess::start_with_exact_args(name, &binary, args, &dir.join(format!("{name}.log")))
        .with_context(hint)
}

impl ControlPlane {
    /// Starts both servers. The API server writes its certificate and CA to `apiserver.crt` in `dir`.
    pub(crate) async fn start(dir: &Path) -> Result<Self> {
        let [client_port, peer_port, api_port] = free_ports::<3>()?;
        let key = rcgen::KeyPair::generate()?;
        std::fs::write(dir.join("accounts.key"), key.serialize_pem())?;
        std::fs::write(dir.join("accounts.pub"), key.public_key_pem())?;
        std::fs::write(dir.join("tokens.csv"), format!("{ADMIN_TOKEN},admin,admin,system:masters\n"))?;
        let path = dir.display();
        let etcd_args = [
            format!("--data-dir={path}/etcd"),
            "--unsafe-no-fsync".to_owned(),
            format!("--listen-client-urls=http://127.0.0.1:{client_port}"),
            format!("--advertise-client-urls=http://127.0.0.1:{client_port}"),
            format!("--listen-peer-urls=http://127.0.0.1:{peer_port}"),
            format!("--initial-advertise-peer-urls=http://127.0.0.1:{peer_port}"),
            format!("--initial-cluster=default=http://127.0.0.1:{peer_port}"),
        ];
        let api_args = [
            format!("--etcd-servers=http://127.0.0.1:{client_port}"),
            format!("--cert-dir={path}"),
            "--bind-address=127.0.0.1".to_owned(),
            "--advertise-address=127.0.0.1".to_owned(),
            format!("--secure-port={api_port}"),
            "--endpoint-reconciler-type=none".to_owned(),
            "--service-cluster-ip-range=127.96.0.0/16".to_owned(),
            format!("--token-auth-file={path}/tokens.csv"),
            "--authorization-mode=RBAC".to_owned(),
            "--service-account-issuer=tricord-test".to_owned(),
            format!("--service-account-key-file={path}/accounts.pub"),
            format!("--service-account-signing-key-file={path}/accounts.key"),
            // No controller creates the default service accounts that this plugin requires.
            "--disable-admission-plugins=ServiceAccount".to_owned(),
        ];
        let plane = Self {
            url: format!("https://127.0.0.1:{api_port}"),
            _etcd: start_program("kube", "etcd", &etcd_args, dir)?,
            api_server: start_program("kube", "kube-apiserver", &api_args, dir)?,
            http: http_client_builder().no_proxy().tls_danger_accept_invalid_certs(true).build()?,
        };
        let ready = eventually(START_TIMEOUT, || plane.get("/readyz", ADMIN_TOKEN)).await;
        ready.with_context(|| plane.api_server.log())?;
        Ok(plane)
    }

    fn request(&self, method: Method, path: &str, token: &str) -> reqwest::RequestBuilder {
        self.http.request(method, format!("{}{path}", self.url)).bearer_auth(token)
    }

    pub(crate) async fn get(&self, path: &str, token: &str) -> Result<String> {
        send(self.request(Method::GET, path, token)).await
    }

    /// Creates or updates the objects in a YAML stream, including their status.
    pub(crate) async fn apply(&self, yaml: &str) -> Result<()> {
        for document in yaml.split("\n---\n") {
            let object: Value = tricord_yaml::from_str(document)?;
            let path = object_path(&object).context("incomplete object")?;
            let subresources: &[&str] = if object["status"].is_null() { &[""] } else { &["", "/status"] };
            for subresource in subresources {
                let path = format!("{path}{subresource}?fieldManager=test&force=true");
                let request = self.request(Method::PATCH, &path, ADMIN_TOKEN);
                send(request.header("content-type", "application/apply-patch+yaml").body(object.to_string()))
                    .await?;
            }
        }
        Ok(())
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        send(self.request(Method::DELETE, &format!("{path}?gracePeriodSeconds=0"), ADMIN_TOKEN)).await?;
        Ok(())
    }

    pub(crate) async fn create_token(&self, namespace: &str, account: &str) -> Result<String> {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let body = send(self.request(Method::POST, &path, ADMIN_TOKEN).json(&json!({"spec": {}}))).await?;
        let response: Value = serde_json::from_str(&body)?;
        Ok(response["status"]["token"].as_str().context("the response has no token")?.to_owned())
    }
}

async fn send(request: reqwest::RequestBuilder) -> Result<String> {
    let response = request.timeout(START_TIMEOUT).send().await?;
    let status = response.status();
    let body = response.text().await?;
    ensure!(status.is_success(), "{status}: {body}");
    Ok(body)
}

fn object_path(object: &Value) -> Option<String> {
    let version = object["apiVersion"].as_str()?;
    let root = if version == "v1" { "api" } else { "apis" };
    let namespace = object["metadata"]["namespace"].as_str();
    let scope = namespace.map(|name| format!("/namespaces/{name}")).unwrap_or_default();
    let plural = match object["kind"].as_str()? {
        "Endpoints" => "endpoints".to_owned(),
        "Ingress" => "ingresses".to_owned(),
        kind => kind.to_lowercase() + "s",
    };
    Some(format!("/{root}/{version}{scope}/{plural}/{}", object["metadata"]["name"].as_str()?))
}
