{{/*
Two Jobs go with a change of replicas: the first drains the nodes that go before Kubernetes stops them,
and the second removes them afterwards.

Other upgrades run neither, so that they can repair a cluster that does not answer. A rollback always runs
both, because it uses the hooks as they were rendered, when nobody knew from how many pods it would start.
*/}}
{{- $name := include "flotilla.name" . -}}
{{- $replicas := int .Values.replicas -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $scales := and .Release.IsUpgrade (ne (dig "spec" "replicas" 0 $running | int) $replicas) -}}
{{- if .Values.scaling.hooks }}
{{- range $when, $job := dict "pre" "drain" "post" "remove" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "flotilla.metadata" (list $ (printf "-%s" $job)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $when }}-rollback{{ if $scales }},{{ $when }}-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The command tries again by itself. This is for a pod that is evicted.
  backoffLimit: 1
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- include "flotilla.podMetadata" (list $ "scaling") | nindent 6 }}
    spec:
      {{- include "flotilla.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: {{ $job }}
          {{- include "flotilla.container" $ | nindent 10 }}
          args:
            - node
            - scale
            - {{ quote $name }}
            - {{ quote $replicas }}
            {{- if eq $job "remove" }}
            - --remove
            {{- end }}
            {{- if $.Values.scaling.fewerZones }}
            - --fewer-zones
            {{- end }}
            - --give-up-after={{ $.Values.scaling.giveUpAfter }}
            - --ops-url=https://{{ $name }}-ops.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}:7703
            - --ca-file=/etc/flotilla/tls/ca.crt
            - --operator-token-file=/etc/flotilla/operator/token
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: tls, mountPath: /etc/flotilla/tls, readOnly: true}
            - {name: operator, mountPath: /etc/flotilla/operator, readOnly: true}
      volumes:
        - name: tls
          secret:
            secretName: {{ include "flotilla.tlsSecret" $ | quote }}
            items:
              - {key: ca.crt, path: ca.crt}
        - name: operator
          secret:
            secretName: {{ include "flotilla.operatorSecret" $ | quote }}
{{- end }}
{{- end }}
