//! Makes up for running a task's image as `nobody`. Kubernetes does not reveal an image's own user, and refuses root in a
//! restricted namespace, so a pod cannot leave the choice to its image.

use crate::lasting;
use crate::overlay::push;
use crate::pod::NOBODY;
use adapter_contract::contract::RunRequest;
use adapter_contract::ticket::DIR_VARIABLE;
use adapter_contract::volume::{HOME_VARIABLE, volume_ids};
use serde_json::{Value, json};

/// The groups that images usually give their user: `users`, and the first that `useradd` and `useradd -r` allocate.
const IMAGE_GROUPS: [u32; 6] = [100, 999, 1000, 1001, 1002, 65532];
const PASSWD_ANNOTATION: &str = "causeway.network/passwd";
const PASSWD_VOLUME: &str = "causeway-passwd";

/// Whether a complete pod's run is `nobody`.
fn is_nobody(spec: &Value) -> bool {
    spec["securityContext"]["runAsUser"] == NOBODY && spec["containers"][0]["securityContext"]["runAsUser"].is_null()
}

/// Lets the run read and execute what the image's user shares with its group, such as its home folder. A pod that mounts
/// files of the site gets no groups, because they would apply to those files too.
pub(super) fn join_image_groups(spec: &mut Value) {
    let is_private = |volume: &Value| {
        let claim = volume["persistentVolumeClaim"]["claimName"].as_str().unwrap_or_default();
        let is_own_claim =
            lasting::is_claim(claim) || volume["name"].as_str().is_some_and(|it| it.starts_with("volume-"));
        is_own_claim || ["emptyDir", "ephemeral", "downwardAPI"].iter().any(|kind| !volume[*kind].is_null())
    };
    if !is_nobody(spec) || !spec["volumes"].as_array().into_iter().flatten().all(is_private) {
        return;
    }

    let groups = &mut spec["securityContext"]["supplementalGroups"];
    for group in IMAGE_GROUPS.map(|group| json!(group)) {
        if !groups.as_array().is_some_and(|groups| groups.contains(&group)) {
            push(groups, group);
        }
    }
}

/// The `HOME` that the runner chooses in `container`, unless that depends on values that only the kubelet knows.
fn home_of(container: &Value, request: &RunRequest) -> Option<String> {
    let volume = volume_ids(&request.env).into_iter().next().filter(|_| request.env.contains_key(HOME_VARIABLE));
    if let Some(volume) = volume {
        return Some(lasting::folder(volume));
    }

    let variables = container["env"].as_array()?;
    let stated = [DIR_VARIABLE, "TMPDIR"].into_iter().find_map(|name| variables.iter().rfind(|it| it["name"] == name));
    let parent = stated.map_or(Some("/tmp"), |variable| variable["value"].as_str())?;

    let is_literal = parent.starts_with('/') && !parent.contains(['$', ':']);
    is_literal.then(|| format!("{}/causeway-{}/work", parent.trim_end_matches('/'), request.job_id()))
}

/// Gives a run a passwd entry that names its home. ssh finds `~/.ssh` by that entry, and not by `HOME`.
pub(super) fn add_passwd(pod: &mut Value, request: &RunRequest) {
    let container = &pod["spec"]["containers"][0];
    let mounts = container["volumeMounts"].as_array();
    let has_own = mounts.into_iter().flatten().any(|mount| mount["mountPath"] == "/etc/passwd");
    let Some(home) = home_of(container, request).filter(|_| is_nobody(&pod["spec"]) && !has_own) else { return };

    let text = format!("root:x:0:0::/root:/bin/sh\nnobody:x:{NOBODY}:{NOBODY}::{home}:/bin/sh\n");
    pod["metadata"]["annotations"][PASSWD_ANNOTATION] = json!(text);

    let field = json!({ "fieldPath": format!("metadata.annotations['{PASSWD_ANNOTATION}']") });
    let items = json!([{ "path": "passwd", "fieldRef": field }]);
    push(&mut pod["spec"]["volumes"], json!({ "name": PASSWD_VOLUME, "downwardAPI": { "items": items } }));

    let mount = json!({ "name": PASSWD_VOLUME, "mountPath": "/etc/passwd", "subPath": "passwd", "readOnly": true });
    push(&mut pod["spec"]["containers"][0]["volumeMounts"], mount);
}
