//! The few requests to Kubernetes's API server.
//!
//! They use HTTP/1.0, in which a response has no chunks and ends with its connection. So they need no client library.

use std::io::{self, Write};
use std::net::ToSocketAddrs;
use std::path::Path;
use std::time::Duration;

use redoubt_admin::{Result, error};
use redoubt_net::blocking::Connection;
use redoubt_net::tls::{Certificates, Purpose, Settings};
use redoubt_net::values::Limits;
use redoubt_wire::input;
use serde_json::{Value, json};

use super::layout::Release;

/// The folder in which the chart mounts the service account's token and the server's authority.
const ACCOUNT: &str = "/run/kubernetes";
const SERVER_NAME: &str = "kubernetes.default.svc";
const TIMEOUT: Duration = Duration::from_secs(5);

pub struct Api {
    release: Release,
    server: (String, u16),
}

impl Api {
    pub fn of_this_pod(release: &Release) -> Result<Api> {
        let variable = |name| std::env::var(format!("KUBERNETES_SERVICE_{name}")).ok();
        let server = variable("HOST").zip(variable("PORT").and_then(|port| port.parse().ok())).ok_or(
            "KUBERNETES_SERVICE_HOST or _PORT is not set. This command runs only in the pods of the Helm chart (docs/kubernetes.md).",
        )?;
        Ok(Api { release: release.clone(), server })
    }

    /// Whether the server refuses the token, as it does once the account is deleted.
    pub fn is_logged_out(&self) -> bool {
        self.exchange("GET", "/api", "").is_ok_and(|response| matches!(parse(&response), Some((401, _))))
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
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let response = self.exchange(method, path, &body).map_err(|why| failed(&why))?;
        let (status, body) = parse(&response).ok_or_else(|| failed(&"the response is not HTTP with JSON"))?;
        match status {
            200..300 => Ok(body),
            404 => Ok(Value::Null),
            _ => Err(failed(&format_args!("{status} {}", body["message"].as_str().unwrap_or_default()))),
        }
    }

    fn exchange(&self, method: &str, path: &str, body: &str) -> io::Result<Vec<u8>> {
        // The kubelet renews both files.
        let settings = Settings {
            ca_cert_file: Some(Path::new(ACCOUNT).join("ca.crt")),
            expected_peer_name: vec![SERVER_NAME.into()],
            ..Settings::default()
        };
        let tls =
            Certificates::load(&settings, Purpose::Client).map_err(|error| io::Error::other(error.why))?;
        let token = input::read_text(&Path::new(ACCOUNT).join("token"))?;
        let kind = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {SERVER_NAME}\r\nUser-Agent: redoubtctl\r\nAuthorization: Bearer {}\r\n\
             Accept: application/json\r\nContent-Type: application/{kind}\r\nContent-Length: {}\r\n\r\n{body}",
            token.trim(),
            body.len()
        );
        let mut connection =
            Connection::open(self.server.to_socket_addrs()?, TIMEOUT, Limits::default(), Some(&tls))?;
        connection.write_all(request.as_bytes())?;
        input::read_from(connection)
    }
}

/// The status and the body of a response.
fn parse(response: &[u8]) -> Option<(u16, Value)> {
    let (head, body) = std::str::from_utf8(response).ok()?.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, serde_json::from_str(body).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_that_was_cut_short_is_none() {
        let response = b"HTTP/1.0 200 OK\r\nDate: x\r\n\r\n{\"items\": []}";
        assert_eq!(parse(response), Some((200, json!({"items": []}))));
        assert!((0..response.len()).all(|end| parse(&response[..end]).is_none()));
    }
}
