{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.replicas) 1) -}}
# One at a time, however many pods there are: any two may hold the quorum of a shard.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "flotilla.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "flotilla.selector" . | nindent 6 }}
{{- end }}
