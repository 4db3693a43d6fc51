{{- if .Values.serviceAccount.create -}}
# It has no permissions in Kubernetes. Clouds know the pods by it, for backups.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "flotilla.serviceAccount" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "flotilla.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
