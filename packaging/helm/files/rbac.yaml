# Permissions of the kubernetes plugin: read the cluster's nodes and pods, and run Jobs in one namespace. Bind both roles to the
# plugin's identity: the user of its token or client certificate, or the service account of plugin.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: causeway-plugin
rules:
  # total and free capacity: pods of all namespaces use the nodes
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [get, list, watch]
  # optional: devices of DRA drivers, and the claims that use them
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices, resourceclaims]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: causeway-plugin
  namespace: tasks
rules:
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    # a reservation is a placeholder pod, and admission is checked with a dry run
    verbs: [get, list, watch, create, delete]
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  # quotas are checked before a Job is created; events explain why its pods were not created
  - apiGroups: [""]
    resources: [resourcequotas, persistentvolumeclaims, events]
    verbs: [get, list, watch]
  # lasting volumes; scratch volumes need only `create`, and only before Kubernetes 1.21
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [create, patch, delete]
  # optional: runs request DRA devices through claim templates
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaimtemplates]
    verbs: [create]
  # optional: why Kueue has not admitted a Job
  - apiGroups: [kueue.x-k8s.io]
    resources: [workloads]
    verbs: [list]
