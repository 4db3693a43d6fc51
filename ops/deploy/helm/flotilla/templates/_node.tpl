{{/* The pod template of the nodes. Any change to its output restarts them. */}}
{{- define "flotilla.nodePod" -}}
{{- $name := include "flotilla.name" . -}}
{{- $host := printf "$(POD_NAME).%s" (include "flotilla.domain" .) -}}
{{- $backup := .Values.backup -}}
{{/* An upgrade with --reuse-values lacks the values that are newer than the installed chart. */}}
{{- $etcd := .Values.etcd | default dict -}}
{{- $sqs := .Values.sqs | default dict -}}
{{- $regions := ne (.Values.spread.regions | default "ignored") "ignored" -}}
{{- $rootKey := include "flotilla.rootKeySecret" . -}}
metadata:
  {{- include "flotilla.podMetadata" (list . "node") | nindent 2 }}
spec:
  {{- include "flotilla.pod" . | nindent 2 }}
  serviceAccountName: {{ include "flotilla.serviceAccount" . }}
  terminationGracePeriodSeconds: 30
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
      labelSelector:
        matchLabels:
          {{- include "flotilla.selector" . | nindent 10 }}
    {{- if $regions }}
    - topologyKey: topology.kubernetes.io/region
      maxSkew: 1
      whenUnsatisfiable: {{ eq .Values.spread.regions "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
      labelSelector:
        matchLabels:
          {{- include "flotilla.selector" . | nindent 10 }}
    {{- end }}
  affinity:
    {{- with .Values.nodeAffinity }}
    nodeAffinity:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "flotilla.selector" . | fromYaml)) }}
    podAntiAffinity:
      {{- if eq .Values.spread.machines "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        {{- toYaml (list $apart) | nindent 8 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        {{- toYaml (list (dict "weight" 100 "podAffinityTerm" $apart)) | nindent 8 }}
      {{- end }}
  containers:
    - name: flotilla
      {{- include "flotilla.container" . | nindent 6 }}
      args:
        - serve
        - --node-name=$(POD_NAME)
        - --zone=$(POD_ZONE)
        {{- if $regions }}
        - --region=$(POD_REGION)
        {{- end }}
        - --data-dir=/var/lib/flotilla
        - --join=$(NODE_ADDRESSES)
        - --bootstrap-expect=$(NODE_COUNT)
        - --replicas={{ int .Values.replication }}
        - --first-operator-file=/etc/flotilla/operator/token
        {{- if $rootKey }}
        - --root-key-file=/etc/flotilla/root-key/keys
        {{- end }}
        - --listen-api=:7700
        - --listen-peer=:7701
        - --listen-raft=:7702
        - --listen-ops=:7703
        - --listen-etcd=:2379
        - --advertise-api={{ $host }}:7700
        - --advertise-peer={{ $host }}:7701
        - --advertise-raft={{ $host }}:7702
        - --advertise-etcd={{ $etcd.host | default $host }}:2379
        - --cluster-ca-file=/etc/flotilla/tls/ca.crt
        {{- range list "cluster" "api" "etcd" "ops" }}
        {{- $dir := and (eq . "etcd") (not (empty $etcd.tlsSecret)) | ternary "etcd-tls" "tls" }}
        - --{{ . }}-cert-file=/etc/flotilla/{{ $dir }}/tls.crt
        - --{{ . }}-key-file=/etc/flotilla/{{ $dir }}/tls.key
        {{- end }}
        {{- if $etcd.clientCASecret }}
        - --etcd-client-ca-file=/etc/flotilla/etcd-client-ca/ca.crt
        {{- end }}
        {{- if $sqs.enabled }}
        - --listen-sqs=:9324
        {{- with $sqs.region }}
        - {{ printf "--sqs-region=%s" . | quote }}
        {{- end }}
        {{- end }}
        {{- range $port, $url := .Values.publicURLs }}
        {{- if $url }}
        - {{ printf "--public-%s-url=%s" $port $url | quote }}
        {{- end }}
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
        {{- if $regions }}
        - name: POD_REGION
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/region']
        {{- end }}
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
        {{- toYaml . | nindent 8 }}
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
        {{- range include "flotilla.optionalPorts" . | fromYamlArray }}
        - {name: {{ quote .name }}, containerPort: {{ int .port }}}
        {{- end }}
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
        httpGet: {path: "/readyz?exclude=disk&exclude=quorum", port: ops, scheme: HTTPS}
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
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/flotilla}
        - {name: tls, mountPath: /etc/flotilla/tls, readOnly: true}
        - {name: operator, mountPath: /etc/flotilla/operator, readOnly: true}
        {{- if $rootKey }}
        - {name: root-key, mountPath: /etc/flotilla/root-key, readOnly: true}
        {{- end }}
        {{- if $backup.googleCredentialsKey }}
        - {name: backup-credentials, mountPath: /etc/flotilla/backup, readOnly: true}
        {{- end }}
        {{- if $backup.existingClaim }}
        - {name: backups, mountPath: /backups}
        {{- end }}
        {{- if $etcd.tlsSecret }}
        - {name: etcd-tls, mountPath: /etc/flotilla/etcd-tls, readOnly: true}
        {{- end }}
        {{- if $etcd.clientCASecret }}
        - {name: etcd-client-ca, mountPath: /etc/flotilla/etcd-client-ca, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: tls
      secret:
        secretName: {{ include "flotilla.tlsSecret" . | quote }}
    - name: operator
      secret:
        secretName: {{ include "flotilla.operatorSecret" . | quote }}
    {{- with $rootKey }}
    - name: root-key
      secret:
        secretName: {{ quote . }}
    {{- end }}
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
    {{- with $etcd.tlsSecret }}
    - name: etcd-tls
      secret:
        secretName: {{ quote . }}
        items:
          - {key: tls.crt, path: tls.crt}
          - {key: tls.key, path: tls.key}
    {{- end }}
    {{- with $etcd.clientCASecret }}
    - name: etcd-client-ca
      secret:
        secretName: {{ quote . }}
        items:
          - {key: ca.crt, path: ca.crt}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
