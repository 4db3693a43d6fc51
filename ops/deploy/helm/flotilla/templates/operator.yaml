{{- if not .Values.operator.existingSecret -}}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (include "flotilla.operatorSecret" .) -}}
{{- $new := printf "flo_bootstrap_%s" (randBytes 32 | b64dec | b32enc | lower | trimAll "=") -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "flotilla.metadata" (list . "-operator") | nindent 2 }}
  annotations:
    # The volumes outlast an uninstall, and the cluster on them knows only this credential.
    helm.sh/resource-policy: keep
type: Opaque
data:
  token: {{ dig "data" "token" (b64enc $new) $kept }}
{{- end }}
