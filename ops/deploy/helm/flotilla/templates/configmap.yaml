{{- $addresses := list -}}
{{- range until (int .Values.replicas) -}}
  {{- $addresses = append $addresses (printf "%s-%d.%s:7701" (include "flotilla.name" $) . (include "flotilla.domain" $)) -}}
{{- end -}}
# A node reads these when it starts. They are not in the pod template, so that scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "flotilla.metadata" (list . "-nodes") | nindent 2 }}
data:
  addresses: {{ join "," $addresses | quote }}
  count: {{ len $addresses | quote }}
