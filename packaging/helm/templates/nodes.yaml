{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $region := dig "metadata" "annotations" "causeway.network/region" $.Values.region.name . }}
{{- if ne $region $.Values.region.name }}{{ fail (printf "region.name is %s and cannot change" $region) }}{{ end }}
{{- if ne (dig "metadata" "annotations" "causeway.network/storage" $.Values.node.storage.size .) $.Values.node.storage.size }}
{{- fail (printf "to change node.storage.size, first enlarge the claims data-%s-N and run `kubectl -n %s delete statefulset %s --cascade=orphan`" $.Release.Name $.Release.Namespace $.Release.Name) }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "causeway.labels" (list . "node") | nindent 4 }}
  annotations:
    causeway.network/region: {{ quote .Values.region.name }}
    causeway.network/storage: {{ quote .Values.node.storage.size }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ include "causeway.nodes" . }}
  # Only the active node is ready, so an ordered start or a rolling update would wait for the standby for ever.
  podManagementPolicy: Parallel
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: {{- include "causeway.labels" (list . "node") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "causeway.labels" (list . "node") | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: node
        causeway.network/config: {{ include (print .Template.BasePath "/config.yaml") . | sha256sum }}
    spec:
      {{- include "causeway.pod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}-node
      automountServiceAccountToken: false
      # On SIGTERM, the active node hands over to the standby.
      terminationGracePeriodSeconds: 60
      priorityClassName: {{ quote .Values.node.priorityClassName }}
      nodeSelector: {{ toJson .Values.node.nodeSelector }}
      tolerations: {{ toJson .Values.node.tolerations }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "causeway.labels" (list . "node") | fromYaml)) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.node.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $apart }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ toJson $apart }} }]
          {{- end }}
      initContainers:
        - name: prepare
          command: [causeway-pod, prepare]
          resources: {{ toJson .Values.node.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "causeway.nodeContainer" . | nindent 10 }}
            - { name: publisher-tmp, mountPath: /tmp }
            - { name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
            {{- if .Values.federation.invitationSecret }}
            - { name: invitation, mountPath: /etc/causeway/invitation, readOnly: true }
            {{- end }}
      containers:
        - name: node
          command: [causeway-pod, node]
          resources: {{ toJson .Values.node.resources }}
          ports:
            - { name: https, containerPort: 7480 }
            - { name: mesh-quic, containerPort: 7481, protocol: UDP }
            - { name: mesh-tcp, containerPort: 7481 }
            - { name: standby, containerPort: 7483 }
            - { name: runners, containerPort: 7490 }
            - { name: plugins, containerPort: 7491 }
          startupProbe:
            httpGet: { path: /livez, port: https, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          # A takeover may have to open a large data folder before the port responds again.
          livenessProbe:
            httpGet: { path: /livez, port: https, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 30
          readinessProbe:
            httpGet: { path: /readyz, port: https, scheme: HTTPS }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 2
          {{- include "causeway.nodeContainer" . | nindent 10 }}
            - { name: tmp, mountPath: /tmp }
        # The node itself gets no access to the cluster.
        - name: publish
          command: [causeway-pod, publish]
          resources:
            requests: { cpu: 10m, memory: 32Mi }
          {{- include "causeway.nodeContainer" . | nindent 10 }}
            - { name: publisher-tmp, mountPath: /tmp }
            - { name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: publisher-tmp, emptyDir: { medium: Memory } }
        - { name: config, configMap: { name: {{ .Release.Name }}-config } }
        - name: tls
          secret:
            secretName: {{ .Values.tlsSecret | default (printf "%s-tls" .Release.Name) }}
            defaultMode: 0440
            items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }, { key: ca.crt, path: ca.crt }]
        - name: standby
          secret:
            secretName: {{ .Values.standbySecret | default (printf "%s-standby" .Release.Name) }}
            defaultMode: 0440
        {{- with .Values.federation.invitationSecret }}
        - name: invitation
          secret:
            secretName: {{ . }}
            defaultMode: 0440
            items: [{ key: token, path: token }]
        {{- end }}
        - name: account
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt, items: [{ key: ca.crt, path: ca.crt }] }
              - downwardAPI: { items: [{ path: namespace, fieldRef: { fieldPath: metadata.namespace } }] }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.node.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.node.storage.size }} }
