//! Validates the manifests in `configs/kubernetes` against a real API server.

use super::cluster::administrator;
use std::path::PathBuf;

/// The API server accepts each manifest in the namespace that it declares.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_real_server_accepts_the_manifests() {
    let folder = std::env::var_os("CAUSEWAY_KUBERNETES").map(PathBuf::from).expect("CAUSEWAY_KUBERNETES is not set");
    let client = administrator(&folder).await;
    let namespace: k8s_openapi::api::core::v1::Namespace =
        serde_json::from_value(serde_json::json!({ "metadata": { "name": "causeway" } })).expect("a namespace");
    match kube::Api::all(client.clone()).create(&kube::api::PostParams::default(), &namespace).await {
        Ok(_) => {}
        Err(kube::Error::Api(refusal)) if refusal.code == 409 => {}
        Err(error) => panic!("{error}"),
    }
    let mut taken = 0;
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../configs/kubernetes")).expect("a folder") {
        let file = entry.expect("an entry").path();
        let text = std::fs::read_to_string(&file).expect("a file");
        for part in text.split("\n---\n") {
            let document: serde_json::Value = serde_saphyr::from_str(part).expect("YAML");
            let text =
                |at: &str| document.pointer(at).and_then(serde_json::Value::as_str).unwrap_or_default().to_owned();
            let (group, kind) = (text("/apiVersion"), text("/kind").to_lowercase());
            let (root, namespace) = (if group.contains('/') { "apis" } else { "api" }, text("/metadata/namespace"));
            let within = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
            let plural = kind.strip_suffix('y').map_or(format!("{kind}s"), |stem| format!("{stem}ies"));
            let path = format!("/{root}/{group}{within}/{plural}/{}", text("/metadata/name"));
            // Equivalent to `kubectl apply --server-side --dry-run=server`.
            let request =
                tonic::codegen::http::Request::patch(format!("{path}?dryRun=All&fieldManager=test&force=true"))
                    .header("content-type", "application/apply-patch+yaml")
                    .body(part.as_bytes().to_vec())
                    .expect("a request");
            let response: Result<serde_json::Value, _> = client.request(request).await;
            let response = response.unwrap_or_else(|error| panic!("{}: {path}: {error}", file.display()));
            assert_eq!(response["kind"], document["kind"], "{response}");
            taken += 1;
        }
    }
    assert!(taken >= 7, "{taken}");
}
