{{- $addresses := list }}
{{- range until (include "causeway.nodes" . | int) }}
{{- $addresses = append $addresses (printf "%s-%d.%s:7491" $.Release.Name . (include "causeway.domain" $)) }}
{{- end }}
{{- range $name, $plugin := include "causeway.plugins" . | fromYaml }}
{{- $full := printf "%s-plugin-%s" $.Release.Name $name }}
{{- $labels := include "causeway.labels" (list $ (printf "plugin-%s" $name)) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $full }}
automountServiceAccountToken: {{ not (empty $plugin.tasksNamespace) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $full }}
  labels: {{- $labels | nindent 4 }}
spec:
  # The autoscaler sets `replicas`. The node has one spare connection for an update.
  minReadySeconds: 15
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "causeway.pod" $ | nindent 6 }}
      serviceAccountName: {{ $full }}
      terminationGracePeriodSeconds: 15
      nodeSelector: {{ toJson $plugin.nodeSelector }}
      tolerations: {{ toJson $plugin.tolerations }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      containers:
        - name: plugin
          {{- include "causeway.container" $ | nindent 10 }}
          command:
            - causeway-adapter-{{ $plugin.kind }}
            - --dial
            - {{ join "," $addresses }}
            - --ca
            - /etc/causeway/pass/ca.pem
            - --cert
            - /etc/causeway/pass/cert.pem
            - --key
            - /etc/causeway/pass/key.pem
          env:
            - name: CAUSEWAY_PLUGIN_PROBES
              value: {{ printf (ternary "[%s]:7492" "%s:7492" (contains ":" $.Values.node.listenIP)) $.Values.node.listenIP | quote }}
          ports:
            - { name: probes, containerPort: 7492 }
          startupProbe:
            httpGet: { path: /livez, port: probes }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /livez, port: probes }
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: probes }
            periodSeconds: 5
            timeoutSeconds: 3
          resources: {{ toJson $plugin.resources }}
          volumeMounts:
            - { name: pass, mountPath: /etc/causeway/pass, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
        # The pod starts once the active node has put a certificate into the Secret.
        - name: pass
          secret:
            secretName: {{ $full }}
            defaultMode: 0440
            items: [{ key: ca.pem, path: ca.pem }, { key: cert.pem, path: cert.pem }, { key: key.pem, path: key.pem }]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $full }}
  labels: {{- $labels | nindent 4 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ $full }} }
  minReplicas: {{ int $plugin.minReplicas }}
  maxReplicas: {{ int $plugin.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: {{ int $plugin.cpuPercent }} }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $full }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- $labels | nindent 6 }}
{{- end }}
