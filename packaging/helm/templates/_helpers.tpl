{{- define "causeway.image" -}}
{{ required "set image.repository to where you pushed the result of `make image`" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* The DNS domain of the nodes' pods. */}}
{{- define "causeway.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "causeway.nodes" -}}
{{ ternary 2 1 .Values.node.standby }}
{{- end }}

{{/* The ports that other machines dial, as YAML. Without `node.hosts` they dial the pods, whose ports are fixed. */}}
{{- define "causeway.ports" -}}
{{- $ports := dict "api" 7480 "mesh" 7481 "runners" 7490 "plugins" 7491 }}
{{- if .Values.node.hosts }}
{{- range $name, $port := .Values.node.hostService.ports }}{{ $_ := set $ports $name (int $port) }}{{ end }}
{{- end }}
{{- if ne (values $ports | uniq | len) (len $ports) }}{{ fail "the ports in node.hostService.ports must differ" }}{{ end }}
{{- toYaml $ports }}
{{- end }}

{{/* Takes the root context and a component's name. */}}
{{- define "causeway.labels" -}}
app.kubernetes.io/name: causeway
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The plugins with their defaults, as YAML. `tasksNamespace` is set only for those that drive this cluster. */}}
{{- define "causeway.plugins" -}}
{{- $plugins := dict }}
{{- range $name, $given := .Values.plugins }}
{{- if $given }}
{{- $plugin := deepCopy $.Values.pluginDefaults }}
{{- range $key, $value := $given }}{{ $_ := set $plugin $key $value }}{{ end }}
{{- if not $plugin.kind }}{{ fail (printf "set plugins.%s.kind" $name) }}{{ end }}
{{- if gt (int $plugin.minReplicas) (int $plugin.maxReplicas) }}{{ fail (printf "plugins.%s: minReplicas is above maxReplicas" $name) }}{{ end }}
{{- if and (eq $plugin.kind "kubernetes") $plugin.inCluster }}
{{- $_ := set $plugin "createsNamespace" (empty $plugin.tasksNamespace) }}
{{- $_ := set $plugin "tasksNamespace" ($plugin.tasksNamespace | default (printf "%s-%s-%s" $.Release.Namespace $.Release.Name $name)) }}
{{- else }}
{{- $_ := set $plugin "tasksNamespace" "" }}
{{- end }}
{{- $_ := set $plugins $name $plugin }}
{{- end }}
{{- end }}
{{- toYaml $plugins }}
{{- end }}

{{/* What all pods share. Pod Security `restricted` admits them. */}}
{{- define "causeway.pod" -}}
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- with .Values.runAs }}
  runAsUser: {{ int . }}
  runAsGroup: {{ int . }}
  fsGroup: {{ int . }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "causeway.container" -}}
image: {{ include "causeway.image" . | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* What the containers of a node's pod share. It ends with their mounts. */}}
{{- define "causeway.nodeContainer" -}}
{{ include "causeway.container" . }}
env:
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
envFrom:
  - configMapRef: { name: {{ .Release.Name }}-environment }
  {{- with .Values.node.proxySecret }}
  - secretRef: { name: {{ quote . }} }
  {{- end }}
volumeMounts:
  - { name: data, mountPath: /var/lib/causeway }
  - { name: config, mountPath: /etc/causeway/config, readOnly: true }
  - { name: tls, mountPath: /etc/causeway/tls, readOnly: true }
  - { name: standby, mountPath: /etc/causeway/standby, readOnly: true }
{{- end }}
