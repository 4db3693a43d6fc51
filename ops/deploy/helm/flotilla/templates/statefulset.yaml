{{- include "flotilla.check" . -}}
{{- $name := include "flotilla.name" . -}}
{{- $host := printf "$(POD_NAME).%s" (include "flotilla.domain" .) -}}
{{- $backup := .Values.backup -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "flotilla.metadata" (list . "") | nindent 2 }}
  annotations:
    flotilla/storage: {{ include "flotilla.storage" . | quote }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No pod is ready without a quorum, so none may wait for another to be. Updates still go one by one.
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
    metadata:
      labels:
        {{- merge (include "flotilla.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "flotilla.pod" . | nindent 6 }}
      serviceAccountName: {{ include "flotilla.serviceAccount" . }}
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels:
              {{- include "flotilla.selector" . | nindent 14 }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity:
          {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "flotilla.selector" . | fromYaml)) }}
        podAntiAffinity:
          {{- if eq .Values.spread.machines "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            {{- toYaml (list $apart) | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- toYaml (list (dict "weight" 100 "podAffinityTerm" $apart)) | nindent 12 }}
          {{- end }}
      containers:
        - name: flotilla
          {{- include "flotilla.container" . | nindent 10 }}
          args:
            - serve
            - --node-name=$(POD_NAME)
            - --zone=$(POD_ZONE)
            - --data-dir=/var/lib/flotilla
            - --join=$(NODE_ADDRESSES)
            - --bootstrap-expect=$(NODE_COUNT)
            - --replicas={{ int .Values.replication }}
            - --first-operator-file=/etc/flotilla/operator/token
            - --listen-api=:7700
            - --listen-peer=:7701
            - --listen-raft=:7702
            - --listen-ops=:7703
            - --listen-etcd=:2379
            - --advertise-api={{ $host }}:7700
            - --advertise-peer={{ $host }}:7701
            - --advertise-raft={{ $host }}:7702
            - --advertise-etcd={{ $host }}:2379
            - --cluster-ca-file=/etc/flotilla/tls/ca.crt
            {{- range list "cluster" "api" "etcd" "ops" }}
            - --{{ . }}-cert-file=/etc/flotilla/tls/tls.crt
            - --{{ . }}-key-file=/etc/flotilla/tls/tls.key
            {{- end }}
            - --log-level={{ .Values.logLevel }}
            - --log-format={{ .Values.logFormat }}
            {{- if $backup.to }}
            - {{ printf "--backup-to=%s" $backup.to | quote }}
            - --backup-every={{ $backup.every }}
            - --backup-keep-within={{ $backup.keepWithin }}
            {{- with $backup.rate }}
            - {{ printf "--backup-rate=%s" . | quote }}
            {{- end }}
            {{- with $backup.encryptTo }}
            - --backup-encrypt-to={{ join "," . }}
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kubernetes 1.35 and later copy this label from the machine. Without it the value is empty.
            - name: POD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: NODE_ADDRESSES
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-nodes
                  key: addresses
            - name: NODE_COUNT
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-nodes
                  key: count
            # These are for commands that are run with kubectl exec.
            - name: FLOTILLA_OPS_URL
              value: https://{{ $host }}:7703
            - name: FLOTILLA_API_URL
              value: https://{{ $host }}:7700
            - name: FLOTILLA_CA_FILE
              value: /etc/flotilla/tls/ca.crt
            - name: FLOTILLA_OPERATOR_TOKEN_FILE
              value: /etc/flotilla/operator/token
            {{- if $backup.googleCredentialsKey }}
            - name: GOOGLE_APPLICATION_CREDENTIALS
              value: /etc/flotilla/backup/{{ $backup.googleCredentialsKey }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if and $backup.existingSecret (not $backup.googleCredentialsKey) }}
          envFrom:
            - secretRef:
                name: {{ quote $backup.existingSecret }}
          {{- end }}
          ports:
            - {name: api, containerPort: 7700}
            - {name: peer, containerPort: 7701}
            - {name: raft, containerPort: 7702}
            - {name: ops, containerPort: 7703}
            - {name: etcd, containerPort: 2379}
          # /healthz answers from the start, also while a node waits for others: a restart would not help it.
          startupProbe:
            httpGet: {path: /healthz, port: ops, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: ops, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # The disks of all pods fill up together, and callers then still have to read and to delete.
          readinessProbe:
            httpGet: {path: "/readyz?exclude=disk", port: ops, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # Services stop sending callers here before the node stops.
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/flotilla}
            - {name: tls, mountPath: /etc/flotilla/tls, readOnly: true}
            - {name: operator, mountPath: /etc/flotilla/operator, readOnly: true}
            {{- if $backup.googleCredentialsKey }}
            - {name: backup-credentials, mountPath: /etc/flotilla/backup, readOnly: true}
            {{- end }}
            {{- if $backup.existingClaim }}
            - {name: backups, mountPath: /backups}
            {{- end }}
      volumes:
        - name: tls
          secret:
            secretName: {{ include "flotilla.tlsSecret" . | quote }}
        - name: operator
          secret:
            secretName: {{ include "flotilla.operatorSecret" . | quote }}
        {{- if $backup.googleCredentialsKey }}
        - name: backup-credentials
          secret:
            secretName: {{ quote $backup.existingSecret }}
        {{- end }}
        {{- with $backup.existingClaim }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ quote . }}
        {{- end }}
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
