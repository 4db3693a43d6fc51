{{- $optional := include "flotilla.optionalPorts" . | fromYamlArray -}}
# For programs.
apiVersion: v1
kind: Service
metadata:
  {{- include "flotilla.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if and .Values.service.externalTrafficPolicy (ne .Values.service.type "ClusterIP") }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector:
    {{- include "flotilla.selector" . | nindent 4 }}
  ports:
    {{- range concat (list (dict "name" "api" "port" 7700) (dict "name" "etcd" "port" 2379)) $optional }}
    - name: {{ quote .name }}
      port: {{ int .port }}
      targetPort: {{ quote .name }}
      {{- /* With appProtocol https, Azure's load balancer probes GET /, and takes the 404 for a failure. */}}
      {{- if ne $.Values.service.type "LoadBalancer" }}
      appProtocol: https
      {{- end }}
    {{- end }}
---
# For operators. It is apart so that a load balancer never exposes metrics and status, which need no credential.
apiVersion: v1
kind: Service
metadata:
  {{- include "flotilla.metadata" (list . "-ops") | nindent 2 }}
spec:
  # Operators need `flotilla status` most when no node is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "flotilla.selector" . | nindent 4 }}
  ports:
    - {name: ops, port: 7703, targetPort: ops, appProtocol: https}
---
# Gives each pod its name. Nodes have to find each other before any is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "flotilla.metadata" (list . "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "flotilla.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 7700}
    - {name: peer, port: 7701}
    - {name: raft, port: 7702}
    - {name: ops, port: 7703}
    - {name: etcd, port: 2379}
    {{- range $optional }}
    - {name: {{ quote .name }}, port: {{ int .port }}}
    {{- end }}
