{{- include "flotilla.check" . -}}
{{- $name := include "flotilla.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "flotilla.metadata" (list . "") | nindent 2 }}
  annotations:
    flotilla/storage: {{ include "flotilla.storage" . | quote }}
    flotilla/pod-template: {{ include "flotilla.nodePod" . | sha256sum | quote }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No pod is ready without a quorum, so none may wait for another to be. Updates still go one by one, from the highest
  # ordinal, but before Kubernetes 1.37 they ignore unready pods of a lower ordinal. _checks.tpl rejects an upgrade in that state.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: {{ .Values.persistence.whenScaled }}
  selector:
    matchLabels:
      {{- include "flotilla.selector" . | nindent 6 }}
  template:
    {{- include "flotilla.nodePod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
