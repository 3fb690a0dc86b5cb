//! The few requests to Kubernetes's API server.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use redoubt_admin::{Result, error};
use redoubt_net::tls::{Certificates, Purpose, Settings};
use redoubt_wire::input;
use serde_json::{Value, json};
use ureq::Agent;
use ureq::http::Request;
use ureq::unversioned::resolver::DefaultResolver;

use super::layout::Release;
use super::transport::Dialler;

/// The folder in which the chart mounts the service account's token and the server's authority.
const ACCOUNT: &str = "/run/kubernetes";
const SERVER_NAME: &str = "kubernetes.default.svc";
const TIMEOUT: Duration = Duration::from_secs(5);

pub struct Api {
    release: Release,
    server: String,
}

impl Api {
    pub fn of_this_pod(release: &Release) -> Result<Api> {
        let variable = |name| std::env::var(format!("KUBERNETES_SERVICE_{name}")).ok();
        let (host, port) = variable("HOST").zip(variable("PORT")).ok_or(
            "KUBERNETES_SERVICE_HOST or _PORT is not set. This command runs only in the pods of the Helm chart (docs/kubernetes.md).",
        )?;
        let server = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Ok(Api { release: release.clone(), server })
    }

    /// Whether the server refuses the token, as it does once the account is deleted.
    pub fn is_logged_out(&self) -> bool {
        matches!(self.exchange("GET", "/api", None), Ok((401, _)))
    }

    /// The release's StatefulSets.
    pub fn sets(&self) -> Result<Vec<Value>> {
        let Release { name, namespace, .. } = &self.release;
        let path = format!(
            "/apis/apps/v1/namespaces/{namespace}/statefulsets?labelSelector=redoubt/member-of%3D{name}"
        );
        let list = self.request("GET", &path, None)?;
        list["items"].as_array().cloned().ok_or_else(|| error!("The API server has no list at {path}."))
    }

    /// A pod, or null if there is none of this name.
    pub fn pod(&self, name: &str) -> Result<Value> {
        self.request("GET", &self.path_of(name), None)
    }

    /// A machine, which Kubernetes calls a Node, or null if there is none of this name.
    pub fn machine(&self, name: &str) -> Result<Value> {
        self.request("GET", &format!("/api/v1/nodes/{name}"), None)
    }

    /// Merges labels or annotations into those of a pod, if it exists.
    pub fn mark(&self, pod: &str, metadata: &Value) -> Result {
        self.request("PATCH", &self.path_of(pod), Some(json!({"metadata": metadata}))).map(drop)
    }

    /// Deletes the pod with this uid, and never its successor of the same name.
    pub fn delete(&self, pod: &str, uid: &str) -> Result {
        self.request("DELETE", &self.path_of(pod), Some(json!({"preconditions": {"uid": uid}}))).map(drop)
    }

    /// Deletes a StatefulSet, and leaves its pods running for its successor to adopt.
    pub fn orphan(&self, set: &str) -> Result {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{set}", self.release.namespace);
        self.request("DELETE", &path, Some(json!({"propagationPolicy": "Orphan"}))).map(drop)
    }

    /// The claim of a pod's volume, or null if there is none.
    pub fn claim(&self, pod: &str) -> Result<Value> {
        self.request("GET", &self.path_of_claim(pod), None)
    }

    /// Asks for another size of a pod's volume.
    pub fn resize(&self, pod: &str, size: &str) -> Result {
        let change = json!({"spec": {"resources": {"requests": {"storage": size}}}});
        self.request("PATCH", &self.path_of_claim(pod), Some(change)).map(drop)
    }

    fn path_of_claim(&self, pod: &str) -> String {
        format!("/api/v1/namespaces/{}/persistentvolumeclaims/data-{pod}", self.release.namespace)
    }

    fn path_of(&self, pod: &str) -> String {
        format!("/api/v1/namespaces/{}/pods/{pod}", self.release.namespace)
    }

    fn request(&self, method: &str, path: &str, body: Option<Value>) -> Result<Value> {
        let failed = |why: &dyn std::fmt::Display| error!("{method} {path} at the API server failed: {why}");
        let (status, body) = self.exchange(method, path, body).map_err(|why| failed(&why))?;
        match status {
            200..300 => Ok(body),
            404 => Ok(Value::Null),
            _ => Err(failed(&format_args!("{status} {}", body["message"].as_str().unwrap_or_default()))),
        }
    }

    /// The status and the body of the response.
    fn exchange(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> std::result::Result<(u16, Value), Box<dyn Error>> {
        // The kubelet renews both files.
        let token = input::read_text(&Path::new(ACCOUNT).join("token"))?;
        let settings = Settings {
            ca_cert_file: Some(Path::new(ACCOUNT).join("ca.crt")),
            expected_peer_name: vec![SERVER_NAME.into()],
            ..Settings::default()
        };
        let tls = Certificates::load(&settings, Purpose::Client).map_err(|error| error.why)?;
        let config = Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_global(Some(TIMEOUT));
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", self.server))
            .header("User-Agent", "redoubtctl")
            .header("Authorization", format!("Bearer {}", token.trim()))
            .header("Accept", "application/json")
            .header("Content-Type", kind)
            .body(body.map(|body| body.to_string()).unwrap_or_default())?;
        let dialler = Dialler { tls, timeout: TIMEOUT };
        let response = Agent::with_parts(config.build(), dialler, DefaultResolver::default()).run(request)?;
        let status = response.status().as_u16();
        Ok((status, serde_json::from_slice(&input::read_from(response.into_body().into_reader())?)?))
    }
}
