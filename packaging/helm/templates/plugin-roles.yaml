{{- /* The permissions of each plugin that drives this cluster. */}}
{{- range $name, $plugin := include "causeway.plugins" . | fromYaml }}
{{- if $plugin.tasksNamespace }}
{{- $unique := printf "%s-%s-%s" $.Release.Namespace $.Release.Name $name }}
{{- if $plugin.createsNamespace }}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $plugin.tasksNamespace }}
  labels:
    pod-security.kubernetes.io/enforce: restricted
  annotations:
    # It holds running jobs and lasting volumes.
    helm.sh/resource-policy: keep
{{- end }}
{{- range $.Files.Get "files/rbac.yaml" | splitList "\n---\n" }}
{{- $role := fromYaml . }}
{{- $metadata := dict "name" $unique }}
{{- if eq $role.kind "Role" }}{{ $_ := set $metadata "namespace" $plugin.tasksNamespace }}{{ end }}
---
{{ set $role "metadata" $metadata | toYaml }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $role.kind }}Binding
metadata: {{ toJson $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $role.kind }}, name: {{ $unique }} }
subjects:
  - { kind: ServiceAccount, name: {{ $.Release.Name }}-plugin-{{ $name }}, namespace: {{ quote $.Release.Namespace }} }
{{- end }}
{{- end }}
{{- end }}
