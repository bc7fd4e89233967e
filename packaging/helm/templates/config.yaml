{{- $plugins := include "causeway.plugins" . | fromYaml }}
{{- $region := required "set region.name" .Values.region.name }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-config
  labels: {{- include "causeway.labels" (list . "node") | nindent 4 }}
data:
  node.toml: |
    # From the chart's values `config` and `plugins`.
    {{- .Values.config | nindent 4 }}
    {{- range $name, $plugin := $plugins }}

    [[adapters.plugin]]
    name = {{ quote $name }}
    remote = true
    replicas = {{ int $plugin.maxReplicas }}
    credentials = {{ toJson $plugin.credentials }}
    [adapters.plugin.config]
    {{- with $plugin.tasksNamespace }}
    in_cluster = true
    namespace = {{ quote . }}
    {{- end }}
    {{- $plugin.config | trim | nindent 4 }}
    {{- with $plugin.pool }}

    [[pools]]
    name = {{ quote $name }}
    backend = {{ quote $name }}
    {{- . | trim | nindent 4 }}
    {{- end }}
    {{- end }}
---
# causeway-pod derives each pod's addresses from these.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-environment
  labels: {{- include "causeway.labels" (list . "node") | nindent 4 }}
data:
  NODES_DOMAIN: {{ include "causeway.domain" . }}
  HOSTS: {{ join " " .Values.node.hosts | quote }}
  {{- range $name, $port := include "causeway.ports" . | fromYaml }}
  {{ upper $name }}_PORT: {{ quote $port }}
  {{- end }}
  LISTEN_IP: {{ quote .Values.node.listenIP }}
  STANDBY: {{ quote .Values.node.standby }}
  PLUGINS: {{ keys $plugins | sortAlpha | join " " | quote }}
  ENTERPRISE: {{ .Values.federation.enterprise | default (printf "P%s" (sha256sum $region | trunc 8 | upper)) | quote }}
  CAUSEWAY_CONFIG: /etc/causeway/config/node.toml
  CAUSEWAY_REGION__NAME: {{ quote $region }}
  CAUSEWAY_REGION__CITY: {{ required "set region.city to a code from `causeway dict get cities`" .Values.region.city | quote }}
  CAUSEWAY_REGION__COUNTRY: {{ required "set region.country" .Values.region.country | quote }}
  # Below the volume's root, whose mode the kubelet sets.
  CAUSEWAY_DATA__DIR: /var/lib/causeway/data
  CAUSEWAY_HTTP__TLS_CERT: /etc/causeway/tls/tls.crt
  CAUSEWAY_HTTP__TLS_KEY: /etc/causeway/tls/tls.key
  CAUSEWAY_ADAPTERS__DESK__TLS_CERT: /etc/causeway/tls/tls.crt
  CAUSEWAY_ADAPTERS__DESK__TLS_KEY: /etc/causeway/tls/tls.key
  CAUSEWAY_ADAPTERS__DESK__TLS_CA: /etc/causeway/tls/ca.crt
  CAUSEWAY_ADAPTERS__LOCAL__ENABLED: "false"
  CAUSEWAY_IDENTIFIERS__AUTOMATIC: "true"
  {{- if .Values.node.standby }}
  CAUSEWAY_STANDBY__SECRET_FILE: /etc/causeway/standby/secret
  {{- end }}
