//! What all backends share about container images: digests, and which failure of a pull is final.

/// Marks of a step after the manifest, of a response that is not a registry's, and of an error on the machine.
const NOT_THE_MANIFEST: [&str; 12] = [
    " blob ",
    " blob:",
    "image configuration",
    "failed to copy",
    "pinging container registry",
    "proxyconnect",
    "<html",
    "statuscode: ",
    "error parsing http",
    "toomanyrequests",
    "permission denied",
    "file not found",
];

/// The error codes of the registry protocol, as runtimes print them. Registries often hide whether an image is missing
/// or private.
const REFUSALS: [&str; 12] = [
    "manifest unknown",
    "name unknown",
    "unauthorized",
    ": denied",
    "access denied",
    "resource is denied",
    "authentication required",
    "no basic auth credentials",
    "unable to retrieve auth token",
    "no matching manifest",
    "no match for platform",
    "no image found",
];

/// Whether a runtime's error means that the image's own registry has refused its manifest, or the login for it. Any
/// other failure may pass, or may be one site's.
pub fn is_manifest_refusal(error: &str) -> bool {
    let error = error.to_lowercase();
    // podman, CRI-O and Apptainer list the mirrors' errors in brackets before the registry's.
    let error = error.rsplit_once("]): ").map_or(error.as_str(), |(_, own)| own);
    if error.contains("/blobs/") {
        return false;
    }

    // An image's name may contain any of the words.
    let words = error.split_whitespace().map(|word| if word.contains('/') && !word.contains('<') { ":" } else { word });
    let text = words.collect::<Vec<_>>().join(" ").replace('_', " ");
    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if has_any(&NOT_THE_MANIFEST) {
        return false;
    }

    // A proxy uses these two statuses as well, so they count only for the right request.
    let is_manifest = error.contains("/manifests/") || has_any(&["manifest", "failed to resolve", "unknown: "]);
    let is_missing = is_manifest && has_any(&["not found", "error code: 404", "error code: 401"]);
    let is_login_refused = text.contains(" token") && has_any(&["403 forbidden", "403 (forbidden)"]);
    has_any(&REFUSALS) || is_missing || is_login_refused
}

/// Whether `text` is `sha256:` and 64 lower-case hexadecimal digits.
pub fn is_image_digest(text: &str) -> bool {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.strip_prefix("sha256:").is_some_and(|hash| hash.len() == 64 && hash.bytes().all(is_digit))
}

/// Replaces the tag of `image` with `digest`. Apptainer and Enroot refuse a name that has both.
pub fn pinned_image(image: &str, digest: &str) -> String {
    let name = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(image, |(name, _)| name);
    format!("{name}@{digest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_registrys_refusal_of_the_manifest_or_login_is_final() {
        for error in [
            "initializing source docker://r.example/blob:1: reading manifest 1 in r.example/blob: manifest unknown",
            "reading manifest 1 in r.example/a: errors:\ndenied: requested access to the resource is denied\nunauthorized",
            "initializing source docker://r.example/a:1: unable to retrieve auth token: invalid username/password",
            "Requesting bearer token: invalid status code from registry 403 (Forbidden)",
            "(Mirrors also failed: [m/a:1: pinging container registry m: EOF]): r/a:1: reading manifest 1 in r/a: name unknown",
            "Error response from daemon: pull access denied for a, repository does not exist",
            "Error response from daemon: Head \"https://r.example/v2/a/manifests/1\": denied",
            "failed to resolve reference \"r.example/a:1\": r.example/a:1: not found",
            "GET https://r.example/v2/a/manifests/1: MANIFEST_UNKNOWN",
            "URL https://r.example/v2/a/manifests/1 returned error code: 401 Unauthorized",
        ] {
            assert!(is_manifest_refusal(error), "{error}");
        }
    }

    #[test]
    fn a_failure_of_a_mirror_proxy_layer_or_machine_is_not() {
        for error in [
            "(Mirrors also failed: [m/a:1: manifest unknown]\n[n/a:1: unauthorized]): r/a:1: unexpected HTTP status: 503",
            "pinging container registry r.example: invalid status code from registry 403 (Forbidden)",
            "reading manifest 1 in r.example/a: StatusCode: 403, <html>Access denied</html>",
            "reading manifest 1 in r.example/a: StatusCode: 404, 404 page not found",
            "failed to resolve reference \"r.example/a:1\": Head \"https://r.example/v2/a/manifests/1\": Forbidden",
            "parsing image configuration: unable to retrieve auth token: invalid username/password: unauthorized",
            "reading blob sha256:0f: unauthorized",
            "URL https://r.example/v2/a/blobs/sha256:0f returned error code: 401 Unauthorized",
            "reading manifest 1 in r.example/unauthorized: received unexpected HTTP status: 503 Service Unavailable",
            "toomanyrequests: You have reached your pull rate limit",
            "dial tcp: lookup r.example: no such host",
            "dial unix /var/run/docker.sock: connect: permission denied",
            "apptainer: command not found",
        ] {
            assert!(!is_manifest_refusal(error), "{error}");
        }
    }

    #[test]
    fn a_digest_replaces_the_tag_but_not_the_port() {
        let pinned = ["a", "a:1", "r:5000/a", "docker://r:5000/a:1"].map(|image| pinned_image(image, "D"));
        assert_eq!(pinned, ["a@D", "a@D", "r:5000/a@D", "docker://r:5000/a@D"]);
    }
}
