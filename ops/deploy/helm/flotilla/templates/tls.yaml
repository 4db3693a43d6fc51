{{- if eq .Values.tls.source "helm" -}}
{{- $name := include "flotilla.name" . -}}
{{- $hosts := include "flotilla.hosts" . | splitList "," | uniq -}}
{{- $ips := append .Values.tls.extraIPs "127.0.0.1" | uniq -}}

{{- $ca := dict -}}
{{- with lookup "v1" "Secret" .Release.Namespace (printf "%s-ca" $name) -}}
  {{- $ca = buildCustomCert (get .data "tls.crt") (get .data "tls.key") -}}
{{- else -}}
  {{- if lookup "v1" "Secret" .Release.Namespace (include "flotilla.tlsSecret" .) -}}
    {{- fail (printf "the Secret %s-ca is missing, and running nodes would reject certificates from a new CA: restore it, or delete the Secret %[1]s-tls too, upgrade, and then delete all pods at once" $name) -}}
  {{- end -}}
  {{- $ca = genCAWithKey (printf "%s authority" $name) 3650 (genPrivateKey "ecdsa") -}}
{{- end -}}

{{/* The certificate stays for as long as all that it was made from does. */}}
{{- $madeFrom := list $ca.Cert $hosts $ips .Values.tls.helm | toJson | sha256sum -}}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (include "flotilla.tlsSecret" .) -}}
{{- $data := $kept.data -}}
{{- if ne (dig "metadata" "annotations" "flotilla/made-from" "" $kept) $madeFrom -}}
  {{- $new := genSignedCertWithKey $name $ips $hosts (int .Values.tls.helm.days) $ca (genPrivateKey "ecdsa") -}}
  {{- $data = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) "ca.crt" (b64enc $ca.Cert) -}}
{{- end -}}
# The authority. No pod mounts it.
apiVersion: v1
kind: Secret
metadata:
  {{- include "flotilla.metadata" (list . "-ca") | nindent 2 }}
  annotations:
    # Clients trust it, also after an uninstall and a new install on the same volumes.
    helm.sh/resource-policy: keep
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "flotilla.metadata" (list . "-tls") | nindent 2 }}
  annotations:
    flotilla/made-from: {{ quote $madeFrom }}
type: kubernetes.io/tls
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
