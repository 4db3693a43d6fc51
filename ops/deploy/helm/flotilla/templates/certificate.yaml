{{- if eq .Values.tls.source "certManager" -}}
{{- $name := include "flotilla.name" . -}}
{{- $settings := .Values.tls.certManager -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "flotilla.metadata" (list . "") | nindent 2 }}
spec:
  secretName: {{ include "flotilla.tlsSecret" . }}
  commonName: {{ $name }}
  dnsNames:
    {{- include "flotilla.hosts" . | splitList "," | toYaml | nindent 4 }}
  ipAddresses:
    {{- append .Values.tls.extraIPs "127.0.0.1" | uniq | toYaml | nindent 4 }}
  # Nodes accept only certificates with both uses from each other.
  usages: [digital signature, server auth, client auth]
  duration: {{ $settings.duration }}
  renewBefore: {{ $settings.renewBefore }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef:
    {{- $settings.issuerRef | default (dict "kind" "Issuer" "name" $name) | toYaml | nindent 4 }}
{{- if not $settings.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "flotilla.metadata" (list . "") | nindent 2 }}
spec:
  ca:
    secretName: {{ $name }}-issuer
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "flotilla.metadata" (list . "-issuer") | nindent 2 }}
spec:
  secretName: {{ $name }}-issuer
  isCA: true
  commonName: {{ $name }} authority
  duration: 87600h
  # Nodes read ca.crt only when they start. With the same key, they accept what a renewed authority signs.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "flotilla.metadata" (list . "-self-signed") | nindent 2 }}
spec:
  selfSigned: {}
{{- end }}
{{- end }}
