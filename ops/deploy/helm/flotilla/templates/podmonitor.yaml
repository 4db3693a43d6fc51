{{- if .Values.podMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "flotilla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (include "flotilla.labels" . | fromYaml) .Values.podMonitor.labels | toYaml | nindent 4 }}
spec:
  # The job is flotilla, and a node is known by its name, which outlasts its address.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "flotilla.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: ops
      scheme: https
      interval: {{ .Values.podMonitor.interval }}
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
        # The alerts and dashboards keep clusters apart by this label.
        - {action: replace, targetLabel: cluster, replacement: "{{ .Release.Namespace }}/{{ include "flotilla.name" . }}"}
      tlsConfig:
        serverName: {{ include "flotilla.name" . }}-0.{{ include "flotilla.domain" . }}
        ca:
          secret:
            name: {{ include "flotilla.tlsSecret" . | quote }}
            key: ca.crt
{{- end }}
