{{- if and (include "flotilla.rootKeySecret" .) (not (.Values.rootKey | default dict).existingSecret) -}}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (include "flotilla.rootKeySecret" .) -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "flotilla.metadata" (list . "-root-key") | nindent 2 }}
  annotations:
    # The volumes outlast an uninstall, and the cluster on them does not start without this key.
    helm.sh/resource-policy: keep
type: Opaque
data:
  keys: {{ dig "data" "keys" (randBytes 32 | b64enc) $kept }}
{{- end }}
