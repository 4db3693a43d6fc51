{{/* Refuses values that cannot work, all at once, each with what to do. */}}
{{- define "flotilla.check" -}}
{{- $v := .Values -}}
{{- $name := include "flotilla.name" . -}}
{{- $faults := list -}}
{{/* Without a connection, as with helm template, lookup finds nothing. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}

{{- if or (gt (len $name) 50) (not (regexMatch "^[a-z]([a-z0-9-]*[a-z0-9])?$" $name)) -}}
  {{- $faults = append $faults (printf "%q cannot name Services and pods: set fullnameOverride to at most 50 lower-case letters, digits and dashes, beginning with a letter." $name) -}}
{{- end -}}

{{- $storage := $v.persistence | default dict -}}
{{- if not $storage.enabled -}}
  {{- $faults = append $faults "persistence.enabled is not true, but Flotilla needs storage: without volumes, all data is lost when two pods are replaced at once. Set persistence.enabled=true and choose persistence.storageClass. For a trial without storage, run 'flotilla dev' on your machine." -}}
{{- else if lt (include "flotilla.bytes" $storage.size | int64) 2147483648 -}}
  {{- $faults = append $faults (printf "persistence.size is %q, but a node needs at least 2Gi for its logs and its reserve: set it to a size such as 20Gi." (toString ($storage.size | default ""))) -}}
{{- else if $running -}}
  {{- $was := dig "metadata" "annotations" "flotilla/storage" "" $running -}}
  {{- if and $was (ne $was (include "flotilla.storage" .)) -}}
    {{- $faults = append $faults (printf "the volumes are %s, and Kubernetes cannot change that in a StatefulSet: keep persistence.size and persistence.storageClass, or resize the claims, run 'kubectl -n %s delete statefulset %s --cascade=orphan', and upgrade again. The pods keep running." $was .Release.Namespace $name) -}}
  {{- end -}}
{{- else if and $storage.checkClass (ne (toString $storage.storageClass) "-") -}}
  {{- with lookup "storage.k8s.io/v1" "StorageClass" "" "" -}}
    {{- $classes := list -}}
    {{- $default := false -}}
    {{- range .items -}}
      {{- $classes = append $classes .metadata.name -}}
      {{- $marks := .metadata.annotations | default dict -}}
      {{- if has "true" (list (get $marks "storageclass.kubernetes.io/is-default-class") (get $marks "storageclass.beta.kubernetes.io/is-default-class")) -}}
        {{- $default = true -}}
      {{- end -}}
    {{- end -}}
    {{- if not (empty $storage.storageClass | ternary $default (has $storage.storageClass $classes)) -}}
      {{- $missing := empty $storage.storageClass | ternary "default StorageClass" (printf "StorageClass %q" $storage.storageClass) -}}
      {{- $remedy := empty $classes | ternary "Install a storage driver with a StorageClass" (printf "Set persistence.storageClass to one of: %s" (join ", " $classes)) -}}
      {{- $faults = append $faults (printf "Kubernetes has no %s, so the pods would wait for storage forever. %s. If you create the volumes yourself, set persistence.checkClass=false." $missing $remedy) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- $replicas := int $v.replicas -}}
{{- if lt $replicas 1 -}}
  {{- $faults = append $faults (printf "replicas is %d: set it to 3 or more. To stop all nodes and keep their volumes, use helm uninstall." $replicas) -}}
{{- else if and (gt $replicas 1) (lt $replicas (int $v.replication)) -}}
  {{- $faults = append $faults (printf "replicas is %d, but each shard needs %d pods (replication) to survive failures: set replicas to %[2]d or more, or to 1 for a trial." $replicas (int $v.replication)) -}}
{{- else if and (eq $replicas 1) (gt (dig "spec" "replicas" 0 $running | int) 1) -}}
  {{- $faults = append $faults "replicas is 1, but a cluster cannot shrink below its replication: keep 3 or more, or restore a backup into a new release." -}}
{{- end -}}

{{- with dig "limits" "memory" "" ($v.resources | default dict) -}}
  {{- if lt (include "flotilla.bytes" . | int64) 536870912 -}}
    {{- $faults = append $faults (printf "resources.limits.memory is %v, too little for a node: give it 512Mi for a trial, and 4Gi or more otherwise." .) -}}
  {{- end -}}
{{- end -}}

{{- $tls := $v.tls -}}
{{- if and (eq $tls.source "secret") (not $tls.existingSecret) -}}
  {{- $faults = append $faults "tls.source is secret: set tls.existingSecret to a Secret with tls.crt, tls.key and ca.crt." -}}
{{- else if and (ne $tls.source "secret") $tls.existingSecret -}}
  {{- $faults = append $faults (printf "tls.existingSecret is set, but tls.source is %s: set tls.source=secret, or leave the Secret out." $tls.source) -}}
{{- else if and (eq $tls.source "secret") (or $tls.extraNames $tls.extraIPs) -}}
  {{- $faults = append $faults "tls.extraNames and tls.extraIPs cannot change the certificate in tls.existingSecret: put them into that certificate, and leave them out here." -}}
{{- end -}}
{{- if and $tls.certManager.issuerRef (ne $tls.source "certManager") -}}
  {{- $faults = append $faults (printf "tls.certManager.issuerRef is set, but tls.source is %s: set tls.source=certManager, or leave the issuer out." $tls.source) -}}
{{- else if and $tls.certManager.issuerRef (not $tls.certManager.issuerRef.name) -}}
  {{- $faults = append $faults "tls.certManager.issuerRef has no name: name the issuer, or omit it to create a CA for this release." -}}
{{- end -}}

{{- if and $running (not $v.operator.existingSecret) (not (lookup "v1" "Secret" .Release.Namespace (include "flotilla.operatorSecret" .))) -}}
  {{- $faults = append $faults (printf "the Secret %s is missing, and the running cluster would not accept a new credential: put an owner's credential into a Secret under the key token, and name it in operator.existingSecret. If none is left, run 'flotilla operator recover --data-dir /var/lib/flotilla' in a pod." (include "flotilla.operatorSecret" .)) -}}
{{- end -}}

{{- $rootKey := $v.rootKey | default dict -}}
{{- $mounted := include "flotilla.mountedRootKeySecret" . -}}
{{- if and $rootKey.disabled $rootKey.existingSecret -}}
  {{- $faults = append $faults "rootKey.disabled is true, but rootKey.existingSecret is set: use only one of them." -}}
{{- else if and $mounted (not $rootKey.existingSecret) (not (and (include "flotilla.rootKeySecret" .) (has (trimPrefix $name $mounted) (list "-root-key" "-root-key-live")) (lookup "v1" "Secret" .Release.Namespace $mounted))) -}}
  {{- $faults = append $faults (printf "the running cluster has a root key, and its pods would not start without it: restore the Secret %s if it is missing, and name it in rootKey.existingSecret. If the key is lost, see docs/operate/master-keys.md." $mounted) -}}
{{- else if not (or $rootKey.existingSecret $rootKey.disabled (lookup "v1" "Secret" .Release.Namespace "")) -}}
  {{- $faults = append $faults "the chart is rendered without access to a cluster, as by helm template and Argo CD, so it cannot generate a root key. Set rootKey.existingSecret: see docs/operate/master-keys.md. To keep the master keys in plaintext on the volumes, set rootKey.disabled=true." -}}
{{- end -}}

{{/* A list of Secrets is an object even if it has no items, and Helm needs the permission for it anyway. */}}
{{- if and (or (eq $tls.source "helm") (not $v.operator.existingSecret)) (not (lookup "v1" "Secret" .Release.Namespace "")) -}}
  {{- $faults = append $faults "the chart is rendered without access to a cluster, as by helm template and Argo CD, so each rendering would generate new secrets and overwrite the only owner credential or the certificate authority. Set operator.existingSecret, and set tls.source to certManager or secret: see docs/operate/helm.md. To preview an install, use helm install --dry-run=server." -}}
{{- end -}}

{{/* Kubernetes restarts pods from the highest ordinal down, and waits only for the pods that it has reached. */}}
{{- if and $running (not $v.upgradeWithPodsDown) (ne (dig "metadata" "annotations" "flotilla/pod-template" "" $running) (include "flotilla.nodePod" . | sha256sum)) -}}
  {{- $down := list -}}
  {{- $next := "" -}}
  {{- range until (min $replicas (dig "spec" "replicas" 0 $running) | int) -}}
    {{- $podName := printf "%s-%d" $name . -}}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName -}}
    {{- $ready := false -}}
    {{- range dig "status" "conditions" list $pod -}}
      {{- $ready = or $ready (and (eq .type "Ready") (eq .status "True")) -}}
    {{- end -}}
    {{- if or (not $ready) (dig "metadata" "deletionTimestamp" "" $pod) -}}
      {{- $down = append $down $podName -}}
    {{- else if $down -}}
      {{- $next = $podName -}}
    {{- end -}}
  {{- end -}}
  {{- if $next -}}
    {{- $faults = append $faults (printf "this upgrade would restart %s although other pods are not ready (%s), and shards could lose their quorum. Wait until all pods are ready, or repair them. If the upgrade is the repair, accept a possible outage with --set upgradeWithPodsDown=true." $next (join ", " $down)) -}}
  {{- end -}}
{{- end -}}

{{- $ports := list "api" "peer" "raft" "ops" "etcd" "7700" "7701" "7702" "7703" "2379" -}}
{{- range include "flotilla.optionalPorts" . | fromYamlArray -}}
  {{- if or (has .name $ports) (has (int .port | toString) $ports) -}}
    {{- $faults = append $faults (printf "extraPorts has %s on port %d, but that name or number is in use: choose another." .name (int .port)) -}}
  {{- end -}}
  {{- $ports = concat $ports (list .name (int .port | toString)) -}}
{{- end -}}

{{- $backup := $v.backup -}}
{{- if not $backup.to -}}
  {{- if or $backup.existingSecret $backup.existingClaim $backup.encryptTo $backup.googleCredentialsKey -}}
    {{- $faults = append $faults "backup has settings, but no backups would be made: set backup.to, such as s3://BUCKET/PREFIX?region=eu-west-1." -}}
  {{- end -}}
{{- else if $backup.existingClaim -}}
  {{- if not (regexMatch "^/backups(/|$)" (clean $backup.to)) -}}
    {{- $faults = append $faults "backup.existingClaim is mounted at /backups, but backup.to is elsewhere: set backup.to=/backups, or leave the claim out." -}}
  {{- end -}}
{{- else if not (regexMatch "^(s3|gs|azblob)://." $backup.to) -}}
  {{- $faults = append $faults (printf "backup.to is %q, which the pods do not share: use s3://, gs:// or azblob://, or /backups with a ReadWriteMany claim in backup.existingClaim." $backup.to) -}}
{{- end -}}
{{- if and $backup.googleCredentialsKey (not $backup.existingSecret) -}}
  {{- $faults = append $faults "backup.googleCredentialsKey is a key of a Secret: name that Secret in backup.existingSecret." -}}
{{- end -}}

{{- if and $v.serviceAccount.annotations (not $v.serviceAccount.create) -}}
  {{- $faults = append $faults "serviceAccount.annotations is set, but serviceAccount.create is false: annotate your own service account, or let the chart create one." -}}
{{- end -}}

{{- range $v.extraArgs -}}
  {{- if regexMatch "^--(bootstrap|bootstrap-expect|join|node-name|data-dir|roles|tenant|accept-older-copy|(listen|advertise)-(peer|raft)|listen-(api|ops|etcd))(=|$)" . -}}
    {{- $faults = append $faults (printf "extraArgs has %s, which is not safe on all pods at every start, or which the chart sets itself: leave it out." .) -}}
  {{- end -}}
{{- end -}}

{{- if $faults -}}
  {{- fail (printf "\n\nFlotilla cannot run with these values:\n- %s" (join "\n- " $faults)) -}}
{{- end -}}
{{- end }}
