# The API of the active node, which is the one that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "causeway.labels" (list . "node") | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "causeway.labels" (list . "node") | nindent 4 }}
  ports:
    - { name: https, port: {{ .Values.service.port | default 7480 | int }}, targetPort: https }
---
# A DNS name for each pod. A node needs its peers to become ready, so readiness does not count here.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "causeway.labels" (list . "node") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "causeway.labels" (list . "node") | nindent 4 }}
  ports:
    - { name: https, port: 7480, targetPort: https }
{{- $nodes := include "causeway.nodes" . | int }}
{{- if and .Values.node.hosts (ne (len .Values.node.hosts) $nodes) }}
{{- fail (printf "node.hosts needs %d entries, one for each pod" $nodes) }}
{{- end }}
{{- $ports := include "causeway.ports" . | fromYaml }}
{{- range $ordinal, $_ := .Values.node.hosts }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $ordinal }}
  labels: {{- include "causeway.labels" (list $ "node") | nindent 4 }}
  {{- if lt $ordinal (len $.Values.node.hostService.annotations) }}
  annotations: {{ index $.Values.node.hostService.annotations $ordinal | toJson }}
  {{- end }}
spec:
  type: {{ $.Values.node.hostService.type }}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ $ordinal }}
  ports:
    - { name: https, port: {{ $ports.api }}, targetPort: https }
    - { name: mesh-quic, port: {{ $ports.mesh }}, targetPort: mesh-quic, protocol: UDP }
    - { name: mesh-tcp, port: {{ $ports.mesh }}, targetPort: mesh-tcp }
    - { name: runners, port: {{ $ports.runners }}, targetPort: runners }
    - { name: plugins, port: {{ $ports.plugins }}, targetPort: plugins }
{{- end }}
