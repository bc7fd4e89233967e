# The active node fills these.
{{- $filled := list (printf "%s-admin" .Release.Name) }}
{{- range $name, $_ := include "causeway.plugins" . | fromYaml }}
{{- $filled = append $filled (printf "%s-plugin-%s" $.Release.Name $name) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-node
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-node
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson $filled }}
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-node
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-node }
subjects:
  - { kind: ServiceAccount, name: {{ .Release.Name }}-node, namespace: {{ quote .Release.Namespace }} }
{{- range $filled }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  labels: {{- include "causeway.labels" (list $ "node") | nindent 4 }}
{{- end }}

{{- if not .Values.standbySecret }}
{{- $name := printf "%s-standby" .Release.Name }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "causeway.labels" (list . "node") | nindent 4 }}
data:
  secret: {{ dig "data" "secret" (randAlphaNum 43 | b64enc) (lookup "v1" "Secret" .Release.Namespace $name) }}
{{- end }}

{{- if not .Values.tlsSecret }}
{{- $name := printf "%s-tls" .Release.Name }}
{{- $service := printf "%s.%s.svc" .Release.Name .Release.Namespace }}
{{- $hosts := list .Release.Name $service (printf "*.%s" (include "causeway.domain" .)) "localhost" "127.0.0.1" }}
{{- $hosts = concat $hosts .Values.node.hosts .Values.service.hosts }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := dig "data" dict $old }}
{{- if ne (dig "metadata" "annotations" "causeway.network/hosts" "" $old) (join " " $hosts) }}
{{- /* Running jobs trust the authority, so it stays when the names change. */}}
{{- $ca := "" }}
{{- if $data }}{{ $ca = buildCustomCert (get $data "ca.crt") (get $data "ca.key") }}{{ else }}{{ $ca = genCA (printf "%s authority" $service) 3650 }}{{ end }}
{{- $ips := list }}
{{- $names := list }}
{{- range $hosts }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $ips = append $ips . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- $leaf := genSignedCert .Release.Name $ips $names 3650 $ca }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) "tls.crt" (b64enc $leaf.Cert) "tls.key" (b64enc $leaf.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}
  labels: {{- include "causeway.labels" (list . "node") | nindent 4 }}
  annotations:
    causeway.network/hosts: {{ join " " $hosts | quote }}
    # Like the volumes, it outlasts the release.
    helm.sh/resource-policy: keep
data: {{- toYaml $data | nindent 2 }}
{{- end }}
